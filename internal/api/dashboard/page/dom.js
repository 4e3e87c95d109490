// Views describe elements with h(), and render() makes the document match them. It changes only what differs, so the
// focus, a text selection and typed input outlast the updates. A string is always text: nothing here parses HTML.

/**
 * @typedef {{tag: string, props: Props, children: Child[]}} View
 * @typedef {View | Element | string | number | false | null | undefined} Leaf
 * @typedef {Leaf | (Leaf | (Leaf | Leaf[])[])[]} Child
 * @typedef {Record<string, unknown>} Props Attributes, handlers such as onclick, style as an object, and key, which
 *   identifies an element among its siblings.
 */

/**
 * Describes an element.
 * @param {string} tag with its classes, as in "p.muted"
 * @param {Props} [props]
 * @param {...Child} children
 * @returns {View}
 */
export function h(tag, props = {}, ...children) {
  const [name, ...classes] = tag.split(".");
  return { tag: name, props: classes.length > 0 ? { ...props, class: classes.join(" ") } : props, children };
}

const svg = "http://www.w3.org/2000/svg";

/** @type {WeakMap<Node, View>} */
const shown = new WeakMap();

/**
 * Makes children the content of parent. An Element among them is inserted as it is.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, children) {
  // An absent child keeps its place as empty text, so that its siblings stay the same elements.
  const leaves = children.flat(3).map((child) => child === 0 ? "0" : child || "");
  const keys = leaves.map((leaf) => typeof leaf === "object" && "props" in leaf ? leaf.props.key : undefined);
  if (!keys.includes(undefined)) alignList(parent, keys);
  leaves.forEach((leaf, i) => {
    const old = parent.childNodes[i];
    const node = update(old, leaf, parent);
    if (!old) parent.append(node);
    else if (old !== node) old.replaceWith(node);
  });
  while (parent.childNodes.length > leaves.length) parent.lastChild?.remove();
}

/**
 * Puts the children of parent where their keys now are, so that an item keeps its element when others come and go.
 * @param {Element} parent
 * @param {unknown[]} keys
 */
function alignList(parent, keys) {
  const wanted = new Set(keys), kept = new Map();
  for (const child of [...parent.childNodes]) {
    const key = shown.get(child)?.props.key;
    if (wanted.has(key)) kept.set(key, child);
    else child.remove();
  }
  keys.forEach((key, i) => {
    const child = kept.get(key) ?? new Text();
    if (child !== parent.childNodes[i]) parent.insertBefore(child, parent.childNodes[i] ?? null);
  });
}

/**
 * Returns old as leaf describes it, or a new node if it is of another kind.
 * @param {Node | undefined} old
 * @param {View | Element | string | number} leaf
 * @param {Element} parent
 * @returns {Node}
 */
function update(old, leaf, parent) {
  if (leaf instanceof Element) return leaf;
  if (typeof leaf !== "object") {
    if (!(old instanceof Text)) return new Text(String(leaf));
    if (old.data !== String(leaf)) old.data = String(leaf);
    return old;
  }
  const was = old && shown.get(old);
  const kept = was?.tag === leaf.tag && was.props.key === leaf.props.key;
  const namespace = leaf.tag === "svg" ? svg : parent.namespaceURI;
  const element = /** @type {HTMLElement} */ (kept ? old : document.createElementNS(namespace, leaf.tag));
  setProps(element, kept ? was.props : {}, leaf.props);
  shown.set(element, leaf);
  render(element, leaf.children);
  return element;
}

/**
 * @param {HTMLElement} element
 * @param {Props} was
 * @param {Props} is
 */
function setProps(element, was, is) {
  for (const name of Object.keys({ ...was, ...is })) {
    const value = is[name];
    if (value === was[name] || name === "key") continue;
    if (name.startsWith("on")) {
      Reflect.set(element, name, value);
    } else if (name === "style") { // the content security policy forbids the attribute
      element.style.cssText = "";
      Object.assign(element.style, value);
    } else if (value === undefined || value === false) {
      element.removeAttribute(name);
    } else {
      element.setAttribute(name, value === true ? "" : String(value));
    }
  }
}

/** Tells the page when something that it shows has changed. */
export const changes = new EventTarget();

/** Has the page drawn again. */
export function redraw() {
  changes.dispatchEvent(new Event("change"));
}
