// A table of client quotas, with the form that sets and removes them.
import { call } from "../lib/api.js";
import { plural } from "../lib/format.js";
import { useReviewed } from "../lib/reviewed.js";
import { QUOTAS } from "../lib/security.js";
import { html, useState } from "../lib/ui.js";
import { Card, Loaded, Note } from "../parts/blocks.js";
import { Button, Dialog, Field, Form, numberOrNull, Select } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";
import { ManagedWarning } from "./user-actions.js";

const ENTITY_TYPES = { user: "User", "client-id": "Client ID", ip: "IP address" };
const SCOPES = Object.entries({ ...ENTITY_TYPES, "user,client-id": "User and client ID" });
const DEFAULT_WARNING = "Without a name, this is a default: it applies to every client that has no more specific quota.";

const entityName = (entity) =>
  Object.entries(ENTITY_TYPES)
    .filter(([type]) => type in entity)
    .map(([type, label]) => `${label} ${entity[type] ?? "(default)"}`)
    .join(", ");

const limitsOf = (quotas) =>
  Object.entries(QUOTAS)
    .filter(([key]) => quotas[key])
    .map(([key, { title, format }]) => `${title} ${format(quotas[key])}`);

/** Summarizes the quota entries of one user in a line. */
export function quotaSummary(entries) {
  const { own = [], perClient = [] } = Object.groupBy(entries, ({ entity }) => ("client-id" in entity ? "perClient" : "own"));
  const limits = limitsOf(own[0]?.quotas ?? {});
  if (perClient.length) limits.push(`${plural(perClient.length, "quota")} by client ID`);
  return limits.join(" · ") || "–";
}

/** Shows all quotas, or with `user` those of that user and the defaults for all users. */
export function Quotas({ security: { quotas, managed, unavailable, denied }, user, onDone }) {
  const [editing, setEditing] = useState(null);
  const [removing, setRemoving] = useState(null);
  const rights = { needs: ["ALTER_CONFIGS"], denied };
  if (!quotas) return html`<${Card} title="Quotas"><${Note} text=${unavailable.quotas} /><//>`;
  const rows = user ? quotas.filter(({ entity }) => entity.user === user || entity.user === null) : quotas;
  const limitColumn = ([key, { title, format }]) =>
    number(
      title,
      (row) => row.quotas[key],
      (value) => (value ? format(value) : "–"),
    );
  const buttons = (_, row) =>
    html`<div class="row buttons">
      <${Button} aria-label="Edit quotas of ${entityName(row.entity)}" ...${rights} onClick=${() => setEditing(row)}>Edit<//>
      <${Button} aria-label="Remove quotas of ${entityName(row.entity)}" ...${rights} onClick=${() => setRemoving(row.entity)}>Remove<//>
    </div>`;
  const columns = [
    text("Applies to", (row) => entityName(row.entity), undefined, "name"),
    ...Object.entries(QUOTAS)
      .filter(([, { isForIp }]) => !(user && isForIp))
      .map(limitColumn),
    text("Actions", () => "", buttons),
  ];
  const own = rows.find(({ entity }) => entity.user === user && !("client-id" in entity)) ?? { entity: { user } };
  const set = html`<${Button} ...${rights} onClick=${() => setEditing(user ? own : {})}>Set quotas<//>`;
  const close = () => setEditing(null);
  return html`<${Card} title=${user && "Quotas"} aside=${set}>
      <${Table} label="Quotas" columns=${columns} rows=${rows} tools=${set} empty="No quotas." searchable=${!user} />
    <//>
    ${editing && html`<${SetQuotas} ...${editing} managed=${managed} onDone=${onDone} close=${close} />`}
    ${removing && html`<${RemoveQuotas} entity=${removing} managed=${managed} onDone=${onDone} close=${() => setRemoving(null)} />`}`;
}

function RemoveQuotas({ entity, managed, onDone, close }) {
  const isOfEntity = (row) => Object.keys(ENTITY_TYPES).every((type) => row.entity[type] === entity[type]);
  const reviewed = useReviewed(async (signal) => (await call("users", {}, signal)).quotas?.find(isOfEntity)?.quotas ?? {});
  function show(quotas) {
    const keys = Object.keys(quotas);
    async function remove() {
      await reviewed.confirm();
      await call("set-quotas", { entity, quotas: Object.fromEntries(keys.map((key) => [key, null])) });
      close();
      onDone();
    }
    return html`<${Form} action="Remove" tone="danger" disabled=${!keys.length} onSubmit=${remove}>
      <${ManagedWarning} user=${entity.user} managed=${managed} />
      <p>This removes the quotas of <strong>${entityName(entity)}</strong>: ${limitsOf(quotas).join(" · ") || "none are left"}.</p>
    <//>`;
  }
  return html`<${Dialog} title="Remove quotas" onClose=${close}><${Loaded} poll=${reviewed} show=${show} /><//>`;
}

/** Edits the `quotas` of `entity`. Without an entity, the form asks for one. */
function SetQuotas({ entity: given, quotas = {}, managed, onDone, close }) {
  const [scope, setScope] = useState("user");
  const [names, setNames] = useState({});
  const entity = given ?? Object.fromEntries(scope.split(",").map((type) => [type, names[type]?.trim() || null]));
  const keys = Object.keys(QUOTAS).filter((key) => Boolean(QUOTAS[key].isForIp) === "ip" in entity);
  async function save(fields) {
    // Send only what changed, so that an empty field never removes a quota that the form did not show.
    const changes = keys.map((key) => [key, numberOrNull(fields[key])]).filter(([key, value]) => value !== (quotas[key] ?? null));
    const [zero] = changes.find(([, value]) => value === 0) ?? [];
    if (zero) throw new Error(`the quota "${QUOTAS[zero].title}" must be greater than 0`);
    if (changes.length) await call("set-quotas", { entity, quotas: Object.fromEntries(changes) });
    close();
    onDone();
  }
  const nameField = (type) =>
    html`<${Field} key=${type} label=${ENTITY_TYPES[type]} placeholder="(default)" value=${names[type] ?? ""}
      onInput=${(event) => setNames({ ...names, [type]: event.target.value })} />`;
  const limitField = (key) =>
    html`<${Field} key=${key} label="${QUOTAS[key].title}, ${QUOTAS[key].unit}" name=${key} type="number" min="0" step="any"
      defaultValue=${quotas[key]} placeholder="not set" />`;
  return html`<${Dialog} title=${given ? `Quotas of ${entityName(given)}` : "Set quotas"} onClose=${close}>
    <${Form} action="Save" onSubmit=${save}>
      ${!given &&
      html`<div class="fields">
        <${Select} label="Applies to" options=${SCOPES} onChange=${(event) => setScope(event.target.value)} />
        ${Object.keys(entity).map(nameField)}
      </div>`}
      <${ManagedWarning} user=${entity.user} managed=${managed} />
      <${Note} text=${Object.values(entity).includes(null) && DEFAULT_WARNING} />
      ${keys.map(limitField)}
      <p class="muted">Each quota applies per broker. ${given && "Clear a field to remove its quota."}</p>
    <//>
  <//>`;
}
