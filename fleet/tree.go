package fleet

import (
	"bytes"
	"iter"
	"slices"
)

// A tree is an immutable ordered map from keys to values; its zero value is empty. It is an AVL tree, of which a change copies one path. Every
// controller does that for every write: hashicorp/go-immutable-radix has a channel in each node, and doubled the memory of a state.
type tree[T any] struct{ root *treeNode[T] }

// A treeNode is never modified; nil is an empty subtree.
type treeNode[T any] struct {
	*treeEntry[T]
	left, right  *treeNode[T]
	height, size int32
}

type treeEntry[T any] struct {
	key   []byte
	value T
}

func (t tree[T]) get(key []byte) (value T, ok bool) {
	for n := t.root; n != nil; {
		switch order := bytes.Compare(key, n.key); {
		case order < 0:
			n = n.left
		case order > 0:
			n = n.right
		default:
			return n.value, true
		}
	}
	return value, false
}

// found returns a copy of the object with a name.
func found[T any](t tree[*T], name string) (T, bool) {
	if p, ok := t.get([]byte(name)); ok {
		return *p, true
	}
	var zero T
	return zero, false
}

// values yields copies of the objects in a tree.
func values[T any](t tree[*T]) iter.Seq[T] {
	return func(yield func(T) bool) {
		for p := range t.all() {
			if !yield(*p) {
				return
			}
		}
	}
}

// mapSeq yields the result of convert for each value.
func mapSeq[T, U any](all iter.Seq[T], convert func(T) U) iter.Seq[U] {
	return func(yield func(U) bool) {
		all(func(v T) bool { return yield(convert(v)) })
	}
}

func (t tree[T]) put(key []byte, v T) tree[T] {
	return tree[T]{t.root.put(&treeEntry[T]{bytes.Clone(key), v})}
}

func (t tree[T]) drop(key []byte) tree[T] {
	if _, ok := t.get(key); !ok {
		return t
	}
	return tree[T]{t.root.drop(key)}
}

// next returns the first entry whose key is not below from.
func (t tree[T]) next(from []byte) (key []byte, value T, ok bool) {
	t.root.ascend(from, func(e *treeEntry[T]) bool {
		key, value, ok = e.key, e.value, true
		return false
	})
	return key, value, ok
}

// under yields the values whose keys have a prefix, sorted by key.
func (t tree[T]) under(prefix []byte) iter.Seq[T] {
	return func(yield func(T) bool) {
		t.root.ascend(prefix, func(e *treeEntry[T]) bool { return bytes.HasPrefix(e.key, prefix) && yield(e.value) })
	}
}

func (t tree[T]) all() iter.Seq[T] { return t.under(nil) }

func (t tree[T]) len() int { return int(t.root.orEmpty().size) }

func (n *treeNode[T]) orEmpty() treeNode[T] {
	if n == nil {
		return treeNode[T]{}
	}
	return *n
}

// ascend visits the entries from a key on, in order. It returns false as soon as visit does.
func (n *treeNode[T]) ascend(from []byte, visit func(*treeEntry[T]) bool) bool {
	switch {
	case n == nil:
		return true
	case from != nil && bytes.Compare(n.key, from) < 0:
		return n.right.ascend(from, visit)
	}
	return n.left.ascend(from, visit) && visit(n.treeEntry) && n.right.ascend(nil, visit)
}

func (n *treeNode[T]) put(e *treeEntry[T]) *treeNode[T] {
	if n == nil {
		return e.join(nil, nil)
	}
	switch order := bytes.Compare(e.key, n.key); {
	case order < 0:
		return n.balance(n.left.put(e), n.right)
	case order > 0:
		return n.balance(n.left, n.right.put(e))
	}
	return e.join(n.left, n.right)
}

// drop returns n without a key that it has.
func (n *treeNode[T]) drop(key []byte) *treeNode[T] {
	switch order := bytes.Compare(key, n.key); {
	case order < 0:
		return n.balance(n.left.drop(key), n.right)
	case order > 0:
		return n.balance(n.left, n.right.drop(key))
	case n.right == nil:
		return n.left
	}
	successor := n.right
	for successor.left != nil {
		successor = successor.left
	}
	return successor.balance(n.left, n.right.drop(successor.key))
}

// join returns a node with e between two subtrees.
func (e *treeEntry[T]) join(left, right *treeNode[T]) *treeNode[T] {
	l, r := left.orEmpty(), right.orEmpty()
	return &treeNode[T]{e, left, right, 1 + max(l.height, r.height), 1 + l.size + r.size}
}

// balance is join for subtrees whose heights may differ by two, which one or two rotations undo.
func (e *treeEntry[T]) balance(l, r *treeNode[T]) *treeNode[T] {
	switch skew := l.orEmpty().height - r.orEmpty().height; {
	case skew > 1 && l.left.orEmpty().height >= l.right.orEmpty().height:
		return l.join(l.left, e.join(l.right, r))
	case skew > 1:
		return l.right.join(l.join(l.left, l.right.left), e.join(l.right.right, r))
	case skew < -1 && r.right.orEmpty().height >= r.left.orEmpty().height:
		return r.join(e.join(l, r.left), r.right)
	case skew < -1:
		return r.left.join(e.join(l, r.left.left), r.join(r.left.right, r.right))
	}
	return e.join(l, r)
}

// A queue is an immutable FIFO queue. Its zero value is empty. Successive versions share memory.
type queue[T any] struct {
	front, back *cell[T] // front has the oldest first, back the latest first
	count       int
}

type cell[T any] struct {
	value T
	next  *cell[T]
}

// push returns q with v as the latest.
func (q queue[T]) push(v T) queue[T] {
	q.back = &cell[T]{v, q.back}
	q.count++
	return q
}

// pop returns the oldest of q, which is not empty, and q without it.
func (q queue[T]) pop() (T, queue[T]) {
	if q.front == nil { // amortised: each cell is moved once
		for c := q.back; c != nil; c = c.next {
			q.front = &cell[T]{c.value, q.front}
		}
		q.back = nil
	}
	v := q.front.value
	q.front = q.front.next
	q.count--
	return v, q
}

// last returns the latest of q; false if q is empty.
func (q queue[T]) last() (T, bool) {
	for v := range q.backward() {
		return v, true
	}
	var none T
	return none, false
}

// all yields the oldest first.
func (q queue[T]) all() iter.Seq[T] {
	return func(yield func(T) bool) {
		for c := q.front; c != nil; c = c.next {
			if !yield(c.value) {
				return
			}
		}
		for _, v := range slices.Backward(q.back.values()) {
			if !yield(v) {
				return
			}
		}
	}
}

// backward yields the latest first.
func (q queue[T]) backward() iter.Seq[T] {
	return func(yield func(T) bool) {
		for c := q.back; c != nil; c = c.next {
			if !yield(c.value) {
				return
			}
		}
		for _, v := range slices.Backward(q.front.values()) {
			if !yield(v) {
				return
			}
		}
	}
}

// values returns the values of c and the cells after it.
func (c *cell[T]) values() []T {
	var out []T
	for ; c != nil; c = c.next {
		out = append(out, c.value)
	}
	return out
}
