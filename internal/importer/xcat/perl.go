package xcat

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A scalar is a value of Perl under "use integer". It keeps its text, so that $1 keeps its leading zeros.
type scalar struct {
	text     string
	isNumber bool
}

func integer(n int64) scalar { return scalar{strconv.FormatInt(n, 10), true} }

func boolean(is bool) scalar {
	if is {
		return integer(1)
	}
	return scalar{isNumber: true}
}

var leadingInteger = regexp.MustCompile(`^[+-]?\d+`)

// int returns the number that a text begins with, or 0.
func (s scalar) int() int64 {
	n, _ := strconv.ParseInt(leadingInteger.FindString(strings.TrimSpace(s.text)), 10, 64)
	return n
}

func (s scalar) isTrue() bool { return s.text != "" && s.text != "0" }

// An evaluator computes an expression of Perl while it parses it. It knows numbers, strings, submatches, operators
// and a few pure functions. There are no loops, so its time is linear in the length of the expression.
type evaluator struct {
	rest       string // what is not parsed yet
	submatches []string
	depth      int
	err        error // the first
}

var (
	errSyntax  = errors.New("it has other Perl than arithmetic, strings and xCAT's functions")
	errTooLong = fmt.Errorf("its result is longer than %d characters", maxExpression)
	errZero    = errors.New("it divides by zero")
)

// fail records an error and ends the parsing.
func (p *evaluator) fail(err error) scalar {
	p.err, p.rest = cmp.Or(p.err, err), ""
	return scalar{}
}

// accept consumes a token if it comes next.
func (p *evaluator) accept(token string) (ok bool) {
	p.rest, ok = strings.CutPrefix(strings.TrimLeft(p.rest, " \t"), token)
	return ok
}

func (p *evaluator) expect(token string) {
	if !p.accept(token) {
		p.fail(errSyntax)
	}
}

// nested calls parse, unless the expression is nested too deeply.
func (p *evaluator) nested(parse func() scalar) scalar {
	if p.depth++; p.depth > maxDepth {
		return p.fail(errors.New("it is nested too deeply"))
	}
	defer func() { p.depth-- }()
	return parse()
}

func (p *evaluator) expression() scalar {
	condition := p.binary(1)
	if !p.accept("?") {
		return condition
	}
	then := p.nested(p.expression)
	p.expect(":")
	if otherwise := p.nested(p.expression); !condition.isTrue() {
		return otherwise
	}
	return then
}

// precedence has the binary operators as in perlop(1). Higher ones bind more tightly.
var precedence = map[string]int{
	"||": 1, "&&": 2, "|": 3, "^": 3, "&": 4, "==": 5, "!=": 5, "eq": 5, "ne": 5, "<": 6, ">": 6, "<=": 6, ">=": 6,
	"<<": 7, ">>": 7, "+": 8, "-": 8, ".": 8, "*": 9, "/": 9, "%": 9,
}

// binary parses operands between operators of at least the given precedence.
func (p *evaluator) binary(level int) scalar {
	left, last := p.unary(), 0
	for p.accept("") && p.rest != "" {
		op := p.rest[:min(2, len(p.rest))]
		if op == "++" || op == "--" {
			return p.fail(errSyntax)
		}
		if precedence[op] == 0 {
			op = op[:1]
		}
		if precedence[op] < level {
			break
		}
		if precedence[op] == last && (last == precedence["=="] || last == precedence["<"]) { // which Perl chains
			return p.fail(errSyntax)
		}
		last = precedence[op]
		p.expect(op)
		if left = p.operate(op, left, p.binary(precedence[op]+1)); len(left.text) > maxExpression {
			return p.fail(errTooLong)
		}
	}
	return left
}

func (p *evaluator) operate(op string, left, right scalar) scalar {
	a, b := left.int(), right.int()
	switch op {
	case "||", "&&":
		if left.isTrue() == (op == "||") {
			return left
		}
		return right
	case ".":
		return scalar{text: left.text + right.text}
	case "eq", "ne":
		return boolean((left.text == right.text) == (op == "eq"))
	case "==", "!=":
		return boolean((a == b) == (op == "=="))
	case "<", ">=":
		return boolean((a < b) == (op == "<"))
	case ">", "<=":
		return boolean((a > b) == (op == ">"))
	case "+":
		return integer(a + b)
	case "-":
		return integer(a - b)
	case "*":
		return integer(a * b)
	case "/", "%":
		if b == 0 {
			return p.fail(errZero)
		} else if op == "/" {
			return integer(a / b)
		}
		return integer(a % b)
	case "<<", ">>":
		if b < 0 || b > 62 {
			return p.fail(errSyntax)
		} else if op == "<<" {
			return integer(a << b)
		}
		return integer(a >> b)
	}
	if !left.isNumber && !right.isNumber { // Perl would combine the bytes of two strings
		return p.fail(errSyntax)
	}
	return integer(map[string]int64{"&": a & b, "|": a | b, "^": a ^ b}[op])
}

func (p *evaluator) unary() scalar {
	switch {
	case p.accept("--"), p.accept("++"):
		return p.fail(errSyntax)
	case p.accept("-"):
		return integer(-p.nested(p.unary).int())
	case p.accept("+"):
		return p.nested(p.unary)
	case p.accept("!"):
		return boolean(!p.nested(p.unary).isTrue())
	}
	base := p.operand()
	if !p.accept("**") {
		return base
	}
	exponent, power := p.nested(p.unary).int(), int64(1)
	if exponent < 0 || exponent > 62 {
		return p.fail(errSyntax)
	}
	for range exponent {
		power *= base.int()
	}
	return integer(power)
}

var (
	operandToken = regexp.MustCompile(`^(?:\d\w*(?:\.\d*)?|\$\d+|\$\{\d+\}|'[^'\\]*'|"[^"\\@]*"|[a-z]\w*)`)
	submatch     = regexp.MustCompile(`\$(?:\d+|\{\d+\})`)
)

func (p *evaluator) operand() scalar {
	if p.accept("(") {
		v := p.nested(p.expression)
		p.expect(")")
		return v
	}
	token := operandToken.FindString(p.rest)
	p.rest = p.rest[len(token):]
	switch {
	case token == "":
		return p.fail(errSyntax)
	case token[0] == '\'':
		return scalar{text: token[1 : len(token)-1]}
	case token[0] == '"' || token[0] == '$':
		text := submatch.ReplaceAllStringFunc(strings.Trim(token, `"`), func(name string) string {
			if n, err := strconv.Atoi(strings.Trim(name, "${}")); err == nil && n > 0 && n < len(p.submatches) {
				return p.submatches[n]
			}
			return ""
		})
		if strings.Contains(text, "$") {
			return p.fail(errSyntax)
		}
		return scalar{text: text}
	case token[0] <= '9':
		n, err := strconv.ParseInt(token, 0, 64) // 010 is octal in Perl, too
		if err != nil {
			return p.fail(errSyntax)
		}
		return integer(n)
	}
	p.expect("(")
	args := []scalar{p.nested(p.expression)}
	for p.accept(",") {
		args = append(args, p.nested(p.expression))
	}
	p.expect(")")
	v, err := call(token, args)
	if err != nil {
		return p.fail(err)
	}
	return v
}

// call calls one of Perl's functions, or of those that Table.pm adds.
func call(name string, args []scalar) (scalar, error) {
	text, n := args[0].text, args[0].int()
	switch {
	case name == "sprintf":
		return sprintf(text, args[1:])
	case name == "dim2idx" && areIntegers(args...):
		return dim2idx(args), nil
	case name == "skip" && len(args) == 2 && areIntegers(args[0]):
		return skip(n, args[1].text), nil
	case name == "ipadd" && len(args) >= 5 && len(args) <= 7:
		return ipadd(append(args, scalar{}, scalar{}))
	case name == "substr" && (len(args) == 2 || len(args) == 3):
		return substr(text, append(args[1:], integer(maxExpression))), nil
	case len(args) > 1:
		return scalar{}, errSyntax
	}
	switch name {
	case "int":
		return integer(n), nil
	case "abs":
		if areIntegers(args...) {
			return integer(max(n, -n)), nil
		}
	case "hex":
		if n, err := strconv.ParseInt(strings.TrimPrefix(text, "0x"), 16, 64); err == nil {
			return integer(n), nil
		}
	case "chr":
		if n >= ' ' && n <= '~' {
			return scalar{text: string(rune(n))}, nil
		}
	case "ord":
		return integer(ord(text)), nil
	case "length":
		return integer(int64(len(text))), nil
	case "lc":
		return scalar{text: strings.ToLower(text)}, nil
	case "uc":
		return scalar{text: strings.ToUpper(text)}, nil
	case "a2idx":
		return integer(ord(strings.ToLower(text)) - 'a' + 1), nil
	case "a2zidx":
		return integer(ord(strings.ToLower(text)) - 'a'), nil
	case "mknum":
		var sum int64
		for _, b := range []byte(text) {
			sum += int64(b)
		}
		return integer(sum), nil
	}
	return scalar{}, errSyntax
}

// areIntegers reports whether scalars are nothing but integers. Functions are not bound by "use integer".
func areIntegers(args ...scalar) bool {
	return !slices.ContainsFunc(args, func(s scalar) bool {
		return s.text == "" || leadingInteger.FindString(s.text) != s.text
	})
}

func ord(text string) int64 { return int64((text + "\x00")[0]) }

// substr takes an offset and a length. Negative ones count from the end.
func substr(text string, args []scalar) scalar {
	size, from, length := int64(len(text)), args[0].int(), args[1].int()
	if from < 0 {
		from += size
	}
	to := from + length
	if length < 0 {
		to = size + length
	}
	from = min(max(from, 0), size)
	return scalar{text: text[from:min(max(to, from), size)]}
}

var conversion = regexp.MustCompile(`%([-+0 ]*\d{0,2}(?:\.\d{1,2})?)(.?)`)

func sprintf(format string, args []scalar) (v scalar, err error) {
	v.text = conversion.ReplaceAllStringFunc(format, func(spec string) string {
		m := conversion.FindStringSubmatch(spec)
		if spec == "%%" {
			return "%"
		}
		var arg scalar
		if len(args) > 0 {
			arg, args = args[0], args[1:]
		}
		switch m[2] {
		case "s":
			return fmt.Sprintf(spec, arg.text)
		case "d", "i":
			return fmt.Sprintf("%"+m[1]+"d", arg.int())
		case "u":
			return fmt.Sprintf("%"+m[1]+"d", uint64(arg.int()))
		case "x", "X", "o", "b":
			return fmt.Sprintf(spec, uint64(arg.int()))
		case "c":
			return fmt.Sprintf(spec, rune(arg.int()))
		}
		err = errors.New("its sprintf has a conversion other than %d, %s, %x and the like")
		return ""
	})
	if len(v.text) > maxExpression {
		return scalar{}, errTooLong
	}
	return v, err
}

// dim2idx returns the index of a place in several dimensions. Its arguments are the place in the outermost one, and
// then the size and the place of each further one. All count from 1.
func dim2idx(args []scalar) scalar {
	var index int64
	for i, arg := range args {
		if i%2 == 0 {
			index += arg.int() - 1
		} else {
			index *= arg.int()
		}
	}
	return integer(index + 1)
}

// skip returns an index without the gaps before it, which are listed as START[:COUNT],...; -1 for one within a gap.
func skip(index int64, gaps string) scalar {
	result := index
	for _, gap := range splitList(gaps) {
		first, size, _ := strings.Cut(gap, ":")
		start, count := scalar{text: first}.int(), scalar{text: cmp.Or(size, "1")}.int()
		if index < start {
			break
		}
		if index < start+count {
			return integer(-1)
		}
		result -= count
	}
	return integer(result)
}

// ipadd adds to an address, and carries into its third octet. Its arguments are four octets, the number to add, and
// how many values to leave out at the start and at the end of the last octet.
func ipadd(args []scalar) (scalar, error) {
	start := args[5].int()
	offset, size := max(args[3].int()-start, 0)+args[4].int(), 256-start-args[6].int()
	if size == 0 {
		return scalar{}, errZero
	}
	return scalar{text: fmt.Sprintf("%s.%s.%d.%d", args[0].text, args[1].text, args[2].int()+offset/size,
		offset%size+start)}, nil
}
