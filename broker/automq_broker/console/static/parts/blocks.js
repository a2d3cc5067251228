// Small components that pages share.
import { sentence } from "../lib/format.js";
import { html, useEffect, useState } from "../lib/ui.js";

const BROKERS_NAMED = 5;

export function Heading({ title, about, children }) {
  useEffect(() => {
    document.title = `${title} · AutoMQ`;
  }, [title]);
  return html`<header class="heading">
    <div><h1>${title}</h1><p class="muted">${about}</p></div>
    <div class="row">${children}</div>
  </header>`;
}

export const Card = ({ title, aside, children }) =>
  html`<section class="card">
    ${title && html`<header><h2>${title}</h2><div class="row muted">${aside}</div></header>`}
    ${children}
  </section>`;

/** `items` are [label, value, note]. */
export const Stats = ({ items }) => html`<dl class="stats">${items.map(stat)}</dl>`;

const stat = ([label, value, note]) =>
  html`<div class="card"><dt>${label}</dt><dd class="figure">${value}</dd><dd class="muted">${note}</dd></div>`;

export const Badge = ({ tone = "plain", children }) => html`<span class="badge ${tone}">${children}</span>`;

/** A decorative bar. Callers always show its number next to it. */
export const Bar = ({ share, tone = "" }) =>
  html`<span class="bar ${tone}"><span style=${{ width: `${Math.min(1, share || 0) * 100}%` }}></span></span>`;

export const Empty = ({ children }) => html`<p class="empty">${children}</p>`;
export const Note = ({ text }) => text && html`<p class="notice warn">${sentence(text)}</p>`;
export const Failure = ({ error }) =>
  error && html`<p class="notice bad" role="alert">${sentence(error.message)}${remedy(error)}</p>`;

function remedy({ advice, otherConsoles }) {
  if (!otherConsoles) return advice && `. ${advice}`;
  const other = ([id, url], at) => html`${at > 0 && " or "}<a href=${url + location.hash}>broker ${id}</a>`;
  return html`. Open the console of ${otherConsoles.map(other)}.`;
}

/** Marks a figure that lacks the share of these brokers. */
export const Incomplete = ({ lacking }) =>
  lacking?.length > 0 && html` <${Badge} tone="warn">Incomplete: lacks ${brokersNamed(lacking)}<//>`;

export function brokersNamed(ids) {
  const sorted = [...new Set(ids)].sort((a, b) => a - b);
  const more = sorted.length > BROKERS_NAMED ? ` and ${sorted.length - BROKERS_NAMED} more` : "";
  return `broker${sorted.length > 1 ? "s" : ""} ${sorted.slice(0, BROKERS_NAMED).join(", ")}${more}`;
}

/** Renders a poll's data with `show`. While the poll fails, the last data stays visible in grey. */
export const Loaded = ({ poll: { data, error }, show }) =>
  html`<${Failure} error=${error} />
    ${data && html`<div class="stack ${error ? "stale" : ""}">${show(data)}</div>`}
    ${!data && !error && html`<${Empty}>Loading…<//>`}`;

export const UnencryptedWarning = () =>
  html`<${Note} text=${!isSecureContext && "This connection is not encrypted: others on the network can read what you type."} />`;

/** `tabs` maps each tab's name to its label, and `href(name)` returns its link. */
export function Tabs({ label, tabs, current, href }) {
  const tab = ([name, title]) => html`<a href=${href(name)} aria-current=${name === current && "page"}>${title}</a>`;
  return html`<nav class="tabs" aria-label=${label}>${Object.entries(tabs).map(tab)}</nav>`;
}

export function Choice({ label, options, value, onChange }) {
  const button = (option) =>
    html`<button type="button" aria-pressed=${option === value} onClick=${() => onChange(option)}>${option}</button>`;
  return html`<div class="choice" role="group" aria-label=${label}>${options.map(button)}</div>`;
}

export function Command({ text }) {
  const [copied, setCopied] = useState(null);
  const copy = () => navigator.clipboard.writeText(text).then(() => setCopied(text));
  return html`<div class="command">
    <code>${text}</code>
    ${navigator.clipboard && html`<button type="button" onClick=${copy}>${copied === text ? "Copied" : "Copy"}</button>`}
  </div>`;
}
