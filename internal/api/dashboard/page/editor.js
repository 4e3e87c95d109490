// The form for the settings of nodes, a profile or a network. It knows kinds of values, and no setting by name.

import { isWithin } from "./draft.js";
import { h, render } from "./dom.js";
import { count } from "./format.js";
import { badge, note } from "./widgets.js";

/**
 * @import { Child, Props } from "./dom.js"
 * @import { Draft, Row, Value } from "./draft.js"
 */

/** If more settings than this are neither set nor inherited, they appear only on request. */
const maxUnfolded = 12;

// A change of the URL resets all forms, which would clear the controls of a dialog.
addEventListener("reset", (event) => {
  if (event.target instanceof Element && event.target.closest("dialog")) event.preventDefault();
});

/** An Editor draws itself, so that nothing but its user changes what is typed. Each change is an input event. */
export class Editor {
  element = Object.assign(document.createElement("div"), { className: "editor" });
  search = "";
  showsAll = false;
  /** Why the controller refuses the draft. @type {{field?: string, text?: string}} */
  error = {};
  /** Fields that have had an error since the last search. They are shown in any case. @type {Set<string>} */
  flagged = new Set();
  /** The rows that have been in use since the last search. They stay, and so keep the focus. @type {Set<string>} */
  used = new Set();
  /** What the controls are to show, by their ids. @type {Map<string, string>} */
  values = new Map();

  /** @param {Draft} draft */
  constructor(draft) {
    this.draft = draft;
    // Escape would close the dialog, and lose the changes.
    this.element.onkeydown = ({ key }) => key !== "Escape" || draft.changes.size + draft.removed.size === 0;
    this.draw();
  }

  draw() {
    const words = this.search.toLowerCase().split(/\s+/).filter(Boolean);
    const inName = (/** @type {Row} */ row) => Number(hasAll(row.path, words)) + Number(hasAll(labelOf(row), words));
    const groups = this.draft.form.groups ?? [];
    const place = (/** @type {Row} */ row) => groups.indexOf(row.fields[0].group ?? "");
    const rows = this.draft.rows().filter((row) => matches(row, words) || this.flagged.has(row.path))
      .sort((a, b) => inName(b) - inName(a) || place(a) - place(b));
    const others = rows.filter((row) => !this.isUsed(row));
    const folds = words.length === 0 && !this.showsAll && others.length > maxUnfolded;
    const shown = rows.filter((row) => !folds || this.isUsed(row) || this.flagged.has(row.path));
    const showAll = () => this.update(() => this.showsAll = true, others[0].path);
    this.values.clear();
    render(this.element, [
      this.searchField(rows),
      h("div.settings", {}, [...Map.groupBy(shown, (row) => row.fields[0].group ?? "")].map(([title, group]) =>
        h("section", { key: title }, title && h("h3", {}, title), h("ul", {}, group.map((row) => this.row(row)))))),
      rows.length === 0 && note("No setting has these words in its name or its description."),
      folds && h("p", {}, button(`Show ${count(others.length, "more setting")}`, showAll)),
    ]);
    for (const [id, value] of this.values) {
      const control = this.control(id);
      if (control && control.value !== value) control.value = value;
    }
  }

  /** @param {string} id */
  control(id) {
    return /** @type {HTMLInputElement | null} */ (this.element.querySelector(`#${CSS.escape(id)}`));
  }

  /**
   * Does what a button asks for, moves the focus to the control of a path or else to the search, and asks for a plan.
   * @param {() => unknown} change
   * @param {string} path
   */
  update(change, path) {
    change();
    this.draw();
    (this.control(idOf(path)) ?? this.control("find-setting"))?.focus();
    this.element.dispatchEvent(new Event("input", { bubbles: true }));
  }

  /** @param {string} text */
  find(text) {
    this.search = text;
    this.used.clear();
    this.flagged.clear();
  }

  /**
   * @param {string} [field] none removes the error
   * @param {string} [text]
   */
  setError(field, text) {
    this.error = { field, text };
    if (field) this.flagged.add(field);
  }

  /**
   * Reports whether a row is set, inherited or changed.
   * @param {Row} row
   */
  isUsed({ type, path }) {
    if (type === "names") return false;
    const { stored, changes, added } = this.draft;
    if ([...stored.keys(), ...changes.keys(), ...added].some((other) => isWithin(other, path))) this.used.add(path);
    return this.used.has(path);
  }

  /** @param {Row[]} rows that match */
  searchField(rows) {
    const oninput = (/** @type {Event} */ event) => {
      event.stopPropagation();
      this.find(valueOf(event));
      this.draw();
    };
    const onkeydown = (/** @type {KeyboardEvent} */ { key }) => {
      const best = rows.find((row) => row.path === this.search) ?? rows.find((row) => row.type !== "part");
      if (key === "Enter" && best) this.control(idOf(best.path))?.focus();
    };
    this.values.set("find-setting", this.search);
    return h("label", {}, "Find a setting", h("input", {
      id: "find-setting", type: "search", placeholder: "name or description", autocomplete: "off", oninput, onkeydown,
    }));
  }

  /** @param {Row} row */
  row(row) {
    const { path, type } = row, { draft } = this, id = idOf(path);
    const changed = draft.changes.has(path) || draft.removed.has(path);
    const content = type === "field" ? this.field(row) : type === "part" ? this.part(row) : this.names(row);
    return h(`li.setting.${type}${changed ? ".changed" : ""}`, { key: path },
      h(type === "part" ? "span" : "label", { for: type !== "part" && id },
        h("span", {}, labelOf(row)), " ", h("code", {}, path)),
      h("div.controls", {}, content),
      h("div.about", { id: `about-${id}` }, type === "field" && this.about(row),
        type === "names" && note(row.fields.length === 1 ? row.fields[0].doc : `Each has ${namesOf(row.fields)}.`),
        this.error.field === path && h("p.notice.bad", {}, this.error.text)));
  }

  /**
   * Returns the description of a field, and where its values come from.
   * @param {Row} row
   * @returns {Child}
   */
  about({ path, fields: [field] }) {
    const { draft } = this, stored = draft.stored.get(path);
    const whereUsed = draft.form.objects > 1 ? ", on the nodes that use it" : "";
    return [
      note(field.doc),
      stored?.mixed && h("p", {}, badge("warn", "differs"), ` Set on ${stored.set} of ${draft.form.objects} nodes.`,
        field.kind === "list" && " Each keeps the items that are not shown here."),
      stored?.manager && h("p", {}, `Written by ${stored.manager}.`),
      stored?.inherited?.map(({ source, value }) => h("p.value", {},
        h("span.muted", {}, `${stored.merges ? "Merged with" : "From"} profile ${source}${whereUsed}: `), value)),
      draft.conflicts().includes(path) && h("p.notice.warn", {}, `Meanwhile changed to ${draft.describeStored(path)}.`),
    ];
  }

  /**
   * @param {Row} row
   * @returns {Child}
   */
  field(row) {
    const { path, fields: [field] } = row, { draft } = this, id = idOf(path);
    const change = draft.changes.get(path), stored = draft.stored.get(path);
    const value = change?.value ?? draft.original(row);
    const edit = (/** @type {Value} */ value) => {
      draft.edit(row, value);
      this.draw();
    };
    const unchanged = stored?.mixed || field.secret && stored?.set ? "unchanged" : "";
    const props = {
      id,
      "aria-describedby": `about-${id}`,
      "aria-invalid": this.error.field === path && "true",
      list: field.suggestions && `words-${id}`,
      placeholder: change?.value === "" ? "unset" : unchanged,
      autocomplete: field.secret ? "new-password" : "off",
      spellcheck: "false",
      oninput: (/** @type {Event} */ event) => edit(valueOf(event)),
    };
    const undo = () => this.update(() => draft.changes.delete(path), path);
    const unset = () => this.update(() => draft.set(path, ""), path);
    return [
      field.kind === "list" ? this.list(row, value || [], props, edit) : this.single(row, `${value}`, props),
      change ? button("Undo", undo, path) : Boolean(stored?.set) && button("Unset", unset, path),
      field.suggestions && h("datalist", { id: props.list }, field.suggestions.map((value) => h("option", { value }))),
    ];
  }

  /**
   * Returns the control for a value that is no list.
   * @param {Row} row
   * @param {string} value
   * @param {Props & {id: string, placeholder: string}} props
   */
  single(row, value, props) {
    const { kind, secret } = row.fields[0];
    this.values.set(props.id, value);
    if (kind === "bool") {
      return h("select", { ...props, placeholder: undefined, spellcheck: undefined },
        ["", "true", "false"].map((value) => h("option", { value }, value || props.placeholder || "not set")));
    }
    const hasLines = kind === "value" || this.draft.original(row).includes("\n");
    return hasLines ? h("textarea", { ...props, rows: 3 }) : h("input", { ...props, type: secret && "password" });
  }

  /**
   * Returns a control for each item of a list, and an empty one for the next.
   * @param {Row} row
   * @param {Value} value
   * @param {Props & {id: string}} props
   * @param {(items: string[]) => void} edit
   */
  list({ path }, value, props, edit) {
    const items = [...value];
    return h("div.items", {}, [...items, ""].map((item, at) => {
      const isNew = at === items.length, id = isNew ? props.id : `${props.id}/${at}`;
      const label = isNew ? undefined : `${path}, item ${at + 1}`;
      const oninput = (/** @type {Event} */ event) => edit(items.toSpliced(at, 1, valueOf(event)));
      const remove = () => this.update(() => edit(items.toSpliced(at, 1)), path);
      this.values.set(id, item);
      return h("span", {},
        h("input", { ...props, id, oninput, "aria-label": label, placeholder: isNew && "add an item" }),
        !isNew && h("button", { type: "button", onclick: remove, "aria-label": `Remove ${item} from ${path}` }, "×"));
    }));
  }

  /** @param {Row} row */
  part({ path }) {
    const { draft } = this, removed = draft.removed.has(path);
    const onclick = () => this.update(() => removed ? draft.removed.delete(path) : draft.remove(path), path);
    return (draft.isSet(path) || draft.added.has(path)) && [
      removed && badge("bad", "will be removed"),
      button(removed ? "Undo" : "Remove", onclick, path, idOf(path)),
    ];
  }

  /**
   * Returns the control that adds a key or a part. The settings of a new part are then searched for.
   * @param {Row} row
   */
  names({ path, fields }) {
    const id = idOf(path);
    const add = () => {
      const input = this.control(id), name = input?.value.trim();
      if (!input || !name) return input?.focus();
      input.value = "";
      const added = this.draft.add(path, name);
      const first = this.draft.rows().find((row) => row.type === "field" && isWithin(row.path, added));
      this.update(() => this.find(fields.length > 1 ? added : this.search && path), first?.path ?? path);
    };
    return [
      h("input", {
        id,
        placeholder: "new name",
        autocomplete: "off",
        "aria-describedby": `about-${id}`,
        oninput: (/** @type {Event} */ event) => event.stopPropagation(),
        onkeydown: (/** @type {KeyboardEvent} */ { key }) => void (key === "Enter" && add()),
      }),
      button("Add", add, `to ${path}`),
    ];
  }
}

/**
 * Reports whether all words are in the label, path or description of a row, or of a field that it can add.
 * @param {Row} row
 * @param {string[]} words
 */
function matches(row, words) {
  const texts = row.type === "part" ? [""] :
    row.fields.map((field) => `${field.path} ${field.labels?.join(" ")} ${field.doc}`);
  return texts.some((text) => hasAll(`${row.path} ${labelOf(row)} ${text}`, words));
}

/** @type {(text: string, words: string[]) => boolean} */
const hasAll = (text, words) => words.every((word) => text.toLowerCase().includes(word));

/**
 * Returns the label of a row, such as "MAC address", "Interface ib0" or "New tag".
 * @param {Row} row
 */
function labelOf({ type, path, fields: [field] }) {
  const names = path.match(/"(\\.|[^"\\])*"|[^.]+/g) ?? [], at = names.length - 1, noun = field.labels?.[at] ?? "";
  const label = type === "names" ? `new ${noun}` : field.path.split(".")[at] === "*" ? `${noun} ${names[at]}` : noun;
  return label.replace(/^./, (letter) => letter.toUpperCase());
}

/**
 * Returns the first names of some fields of a part.
 * @param {Api.Input[]} fields
 */
function namesOf(fields) {
  const names = fields.filter(({ path }) => !path.endsWith("*")).map(({ labels }) => labels?.at(-1));
  return `the settings ${names.slice(0, 4).join(", ")}${names.length > 4 ? " and more" : ""}`;
}

/** @param {string} path */
function idOf(path) {
  return `setting-${encodeURIComponent(path)}`;
}

/** @param {Event} event */
function valueOf({ target }) {
  return /** @type {HTMLInputElement} */ (target).value;
}

/**
 * @param {string} label
 * @param {() => void} onclick
 * @param {string} [subject] completes the label for screen readers
 * @param {string} [id]
 */
function button(label, onclick, subject, id) {
  return h("button", { type: "button", id, onclick, "aria-label": subject && `${label} ${subject}` }, label);
}
