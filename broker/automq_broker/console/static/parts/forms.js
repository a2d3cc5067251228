// Form fields, forms that display their errors, and dialogs.
import { lacking } from "../lib/security.js";
import { html, useLayoutEffect, useRef, useState } from "../lib/ui.js";
import { Failure } from "./blocks.js";

// A button acts once: the second click of a double click and the repeats of a held Enter key are dropped. This applies to the
// whole page, because the first event may open a dialog whose button gets the next. A button with type="button" only
// changes the view, as a table's pager does, and may repeat.
function dropRepeat(event) {
  const isRepeat = event.type === "click" ? event.detail > 1 : event.repeat && event.key === "Enter";
  const control = event.target.closest?.(event.type === "click" ? "button" : "button, input, select");
  if (!isRepeat || !control || control.type === "button") return;
  event.preventDefault();
  event.stopPropagation();
}
for (const type of ["click", "keydown"]) addEventListener(type, dropRepeat, { capture: true });

export const Field = ({ label, as = "input", ...input }) =>
  html`<label class="field"><span>${label}</span><${as} autocomplete="off" spellcheck=${false} ...${input} /></label>`;

/** `options` are [value, text]. */
export const Select = ({ options, ...field }) =>
  html`<${Field} as="select" ...${field}>${options.map(([value, text]) => html`<option value=${value}>${text}</option>`)}<//>`;

/** `onSubmit` receives the field values by name. The form displays any error that it throws. */
export function Form({ action, onSubmit, tone = "primary", disabled, layout = "stack", children }) {
  const [{ isBusy, error }, setState] = useState({});
  const isSubmitting = useRef(false); // `isBusy` changes only with the next rendering
  async function submit(event) {
    event.preventDefault();
    if (isSubmitting.current) return;
    isSubmitting.current = true;
    setState({ isBusy: true });
    try {
      await onSubmit(Object.fromEntries(new FormData(event.target)));
      setState({});
    } catch (caught) {
      setState({ error: caught });
    }
    isSubmitting.current = false;
  }
  return html`<form class=${layout} onSubmit=${submit} aria-busy=${isBusy}>
    ${children}
    <${Failure} error=${error} />
    <button class=${tone} disabled=${disabled}>${action}</button>
  </form>`;
}

export function Dialog({ title, onClose, wide, children }) {
  const dialog = useRef();
  useLayoutEffect(() => {
    const element = dialog.current;
    element.showModal();
    return () => element.close(); // restores the focus
  }, []);
  return html`<dialog ref=${dialog} class=${wide && "wide"} aria-label=${title} onClose=${onClose}>
    <div class="stack"><h2>${title}</h2>${children}</div>
    <button class="close" aria-label="Close" onClick=${onClose}>×</button>
  </dialog>`;
}

/** A button that is disabled, and says why, if the user is `denied` one of the operations that it `needs`. */
export function Button({ needs, denied, disabled, ...button }) {
  const reason = lacking(needs, denied);
  return html`<button disabled=${disabled || Boolean(reason)} title=${reason} ...${button} />`;
}

/**
 * A `Button` that opens `content` in a dialog. `content` receives the remaining properties and `close`. It also receives
 * those in `pinned`, with the values that they had when the dialog opened.
 */
export function Action({ label, title = label, wide, tone, disabled, needs, denied, content, pinned = {}, ...given }) {
  const [opened, setOpened] = useState(null);
  const close = () => setOpened(null);
  return html`<${Button} class=${tone} disabled=${disabled} needs=${needs} denied=${denied} onClick=${() => setOpened(pinned)}>${label}<//>
    ${opened && html`<${Dialog} title=${title} wide=${wide} onClose=${close}><${content} close=${close} ...${given} ...${opened} /><//>`}`;
}

export const numberOrNull = (text) => (text ? Number(text) : null);

/** Parses name=value lines into pairs. */
export function pairsOf(text) {
  return text
    .split(/\r?\n/)
    .filter((line) => line.trim())
    .map((line) => {
      const at = line.indexOf("=");
      if (at < 1) throw new Error(`"${line}" must have the format name=value`);
      return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
    });
}
