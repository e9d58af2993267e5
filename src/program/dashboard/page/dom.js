// Builds and updates elements. A string only ever becomes a text node, so a name from the store cannot become markup.

/** @typedef {Node | string | null | false} Child */

/**
 * @param {string} tag
 * @param {Record<string, string>} attributes
 * @param {Child[]} children
 */
export function element(tag, attributes, ...children) {
    const node = document.createElement(tag);
    for (const [name, value] of Object.entries(attributes)) {
        setAttribute(node, name, value);
    }
    node.append(...children.filter((child) => child !== null && child !== false));
    return node;
}

/**
 * Gives `parent` these children. It changes only what differs, so that selected text and tooltips outlive an update.
 * @param {HTMLElement} parent
 * @param {Child[]} children
 */
export function show(parent, ...children) {
    patchChildren(parent, element("div", {}, ...children));
}

/**
 * @param {HTMLElement} shown
 * @param {HTMLElement} wanted
 */
function patchChildren(shown, wanted) {
    const [before, after] = [[...shown.childNodes], [...wanted.childNodes]];
    before.slice(after.length).forEach((node) => node.remove());
    after.forEach((node, index) => {
        const old = before[index];
        if (!old) {
            shown.append(node);
        } else if (old.isEqualNode(node)) {
            return;
        } else if (old instanceof HTMLElement && node instanceof HTMLElement && old.tagName === node.tagName) {
            for (const name of new Set([...old.getAttributeNames(), ...node.getAttributeNames()])) {
                setAttribute(old, name, node.getAttribute(name));
            }
            patchChildren(old, node);
        } else {
            old.replaceWith(node);
        }
    });
}

/**
 * @param {HTMLElement} node
 * @param {string} name
 * @param {string | null} value
 */
function setAttribute(node, name, value) {
    if (value === null) {
        node.removeAttribute(name);
    } else if (name === "style") {
        // The content security policy forbids the attribute, but not the property.
        node.style.cssText = value;
    } else if (node.getAttribute(name) !== value) {
        node.setAttribute(name, value);
    }
}
