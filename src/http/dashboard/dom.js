/* SPDX-License-Identifier: Apache-2.0 */
/* Turns descriptions of elements into DOM nodes.
 *
 * After each poll, the sections describe the whole page with h(), and render() changes only the
 * nodes that differ. Replacing the nodes instead would reset the keyboard focus, the text
 * selection and the scroll positions every second.
 *
 * This is the only file that writes text into the page. Strings become text nodes or attribute
 * values, and are never parsed as markup. */

/**
 * @typedef {Record<string, string | number | boolean | null | undefined | ((event: Event) => void)>} Attributes
 *   `key` identifies an element among its siblings. A function is an event handler, such as `onclick`.
 * @typedef {{tag: string, attributes: Attributes, children: (View | string)[]}} View
 * @typedef {View | string | false | null | undefined} Child
 * @typedef {Child | Child[]} Content
 */

const SVG_NAMESPACE = 'http://www.w3.org/2000/svg';

/** @type {WeakMap<Node, View>} The description that each element currently shows. */
const shown = new WeakMap();

/**
 * Replaces control characters, bidi overrides and other invisible characters with escapes, so that
 * a name can neither hide its content nor reorder the text around it.
 * @param {string} text
 */
export function visible(text) {
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) => {
    const code = character.codePointAt(0) ?? 0;
    const hex = code.toString(16);
    return code < 0x80 ? `\\x${hex.padStart(2, '0')}` : `\\u{${hex}}`;
  });
}

/**
 * Describes an element. Children that are false, null or empty are omitted.
 * @param {string} selector A tag with optional classes, such as "td.number".
 * @param {Attributes} [attributes]
 * @param {Content[]} content
 * @returns {View}
 */
export function h(selector, attributes = {}, ...content) {
  const [tag, ...classes] = selector.split('.');
  const className = [...classes, attributes.class].filter(Boolean).join(' ');
  return {
    tag,
    attributes: { ...attributes, class: className || null },
    children: content.flat().flatMap((child) => child || []),
  };
}

/**
 * Names each child so that the child has the same name in the next update: by its key, or else by
 * its tag, its first class and the number of such siblings before it.
 * @param {(View | string | undefined)[]} children Anything but a View stands for a text node.
 */
function identify(children) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  return children.map((child) => {
    const kind = typeof child === 'object'
      ? `${child.tag} ${child.attributes.key ?? String(child.attributes.class).split(' ')[0]}`
      : 'text';
    counts.set(kind, (counts.get(kind) ?? 0) + 1);
    return `${counts.get(kind)} ${kind}`;
  });
}

/**
 * @param {Element} parent
 * @param {View | string} view
 */
function create(parent, view) {
  if (typeof view === 'string') return document.createTextNode('');
  return view.tag === 'svg' || parent instanceof SVGElement
    ? document.createElementNS(SVG_NAMESPACE, view.tag)
    : document.createElement(view.tag);
}

/**
 * @param {Node} node
 * @param {View | string} view
 */
function update(node, view) {
  if (typeof view === 'string') {
    const text = visible(view);
    if (node.textContent !== text) node.textContent = text;
    return;
  }
  const element = /** @type {Element} */ (node);
  const before = shown.get(element)?.attributes ?? {};
  for (const name of Object.keys({ ...before, ...view.attributes })) {
    const value = view.attributes[name];
    if (name === 'key' || value === before[name]) continue;
    if (name.startsWith('on')) Reflect.set(element, name, value ?? null);
    else if (value === false || value === null || value === undefined) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? '' : visible(String(value)));
  }
  shown.set(element, view);
  updateChildren(element, view.children);
}

/**
 * @param {Element} parent
 * @param {(View | string)[]} children
 */
function updateChildren(parent, children) {
  const nodes = [...parent.childNodes];
  const wanted = identify(children);
  const wantedSet = new Set(wanted);
  /** @type {Map<string, ChildNode>} */
  const kept = new Map();
  identify(nodes.map((node) => shown.get(node))).forEach((id, i) => {
    const isOurs = nodes[i] instanceof Text || shown.has(nodes[i]);
    if (isOurs && wantedSet.has(id)) kept.set(id, nodes[i]);
    else nodes[i].remove();
  });
  let next = parent.firstChild;
  children.forEach((child, i) => {
    const node = kept.get(wanted[i]) ?? create(parent, child);
    update(node, child);
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  });
}

/** Returns a function that restores the selection, which a changed or moved node would lose. */
function saveSelection() {
  const selection = getSelection();
  if (!selection?.anchorNode || !selection.focusNode || selection.isCollapsed) return () => {};
  const { anchorNode, anchorOffset, focusNode, focusOffset } = selection;
  /** @type {(node: Node, offset: number) => () => number} */
  const follow = (node, offset) => {
    const size = () => (node instanceof Text ? node.length : node.childNodes.length);
    const wasAtEnd = node instanceof Text && offset === size();
    return () => (wasAtEnd ? size() : Math.min(offset, size()));
  };
  const anchor = follow(anchorNode, anchorOffset);
  const focus = follow(focusNode, focusOffset);
  return () => {
    const isIntact = selection.anchorNode === anchorNode && selection.anchorOffset === anchor()
      && selection.focusNode === focusNode && selection.focusOffset === focus();
    if (!isIntact && anchorNode.isConnected && focusNode.isConnected) {
      selection.setBaseAndExtent(anchorNode, anchor(), focusNode, focus());
    }
  };
}

/**
 * Makes the children of the element with this id match the content.
 * @param {string} id
 * @param {Content[]} content
 */
export function render(id, ...content) {
  const focused = document.activeElement;
  const restoreSelection = saveSelection();
  updateChildren(/** @type {Element} */ (document.getElementById(id)), h('div', {}, ...content).children);
  if (focused instanceof HTMLElement && focused !== document.activeElement) {
    focused.focus({ preventScroll: true });
  }
  restoreSelection();
}
