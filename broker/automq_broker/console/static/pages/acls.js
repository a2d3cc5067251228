// A table of ACLs, with the forms that add and delete them.
import { call } from "../lib/api.js";
import { link } from "../lib/route.js";
import {
  ALLOW,
  CLUSTER,
  DENY,
  GROUP,
  LITERAL,
  OPERATIONS,
  PREFIXED,
  principalOf,
  RESOURCE_TYPES,
  TOPIC,
  TRANSACTIONAL_ID,
  userOf,
} from "../lib/security.js";
import { html, useState } from "../lib/ui.js";
import { Badge, Card, Note } from "../parts/blocks.js";
import { Action, Button, Dialog, Field, Form, Select } from "../parts/forms.js";
import { Table, text } from "../parts/table.js";
import { LockOutWarning, ManagedWarning } from "./user-actions.js";

const CLUSTER_NAME = "kafka-cluster";
// The operations that brokers check for each resource type.
const APPLICABLE = {
  [TOPIC]: ["Read", "Write", "Describe", "Create", "Delete", "Alter", "DescribeConfigs", "AlterConfigs", "All"],
  [GROUP]: ["Read", "Describe", "Delete", "DescribeConfigs", "AlterConfigs", "All"],
  [CLUSTER]: ["Describe", "Create", "Alter", "DescribeConfigs", "AlterConfigs", "IdempotentWrite", "ClusterAction", "All"],
  [TRANSACTIONAL_ID]: ["Write", "Describe", "All"],
};
const PATTERNS = { [LITERAL]: "Literal", [PREFIXED]: "Prefixed" };
const PERMISSIONS = { [DENY]: "Deny", [ALLOW]: "Allow" };
const HOST_WARNING = "Users with a host-specific ACL cannot use a remote console, because brokers see only the console's address.";

const nameOf = (names, code) => names[code] ?? String(code);
const principalLink = (principal) =>
  userOf(principal) ? html`<a href=${link("user", { name: userOf(principal) })}>${principal}</a>` : principal;
const described = (acl) =>
  `${nameOf(PERMISSIONS, acl.permission)} ${acl.principal} from host ${acl.host}: ${nameOf(OPERATIONS, acl.operation)} on ` +
  `${nameOf(PATTERNS, acl.pattern_type).toLowerCase()} ${nameOf(RESOURCE_TYPES, acl.resource_type).toLowerCase()} ${acl.resource_name}`;

/** Shows all ACLs, or with `user` those that apply to that user, including the ACLs of `User:*`. */
export function Acls({ security, user, onDone }) {
  const { acls, unavailable, denied } = security;
  const rights = { needs: ["ALTER"], denied };
  // The dialog belongs to the page, not to a row: a poll may reorder the rows while it is open.
  const [deleting, setDeleting] = useState(null);
  if (!acls) return html`<${Card} title="ACLs"><${Note} text=${unavailable.acls} /><//>`;
  const rows = user ? acls.filter(({ principal }) => [user, "*"].map(principalOf).includes(principal)) : acls;
  const columns = [
    text("Principal", (acl) => acl.principal, user ? undefined : principalLink, "name"),
    text(
      "Permission",
      (acl) => nameOf(PERMISSIONS, acl.permission),
      (name, acl) => html`<${Badge} tone=${acl.permission === ALLOW ? "good" : "bad"}>${name}<//>`,
    ),
    text("Operation", (acl) => nameOf(OPERATIONS, acl.operation)),
    text("Resource type", (acl) => nameOf(RESOURCE_TYPES, acl.resource_type)),
    text("Resource name", (acl) => acl.resource_name, undefined, "mono name"),
    text("Pattern", (acl) => nameOf(PATTERNS, acl.pattern_type)),
    text("Host", (acl) => acl.host, undefined, "mono"),
    text(
      "Actions",
      () => "",
      (_, acl) =>
        html`<${Button} aria-label="Delete ACL: ${described(acl)}" ...${rights} onClick=${() => setDeleting(acl)}>Delete<//>`,
      "number",
    ),
  ];
  const close = () => setDeleting(null);
  const add = html`<${Action} label="Add ACL" content=${AddAcl} ...${rights} user=${user} security=${security} onDone=${onDone} />`;
  return html`<${Card} title=${user && "ACLs"} aside=${add}>
      <${Table} label="ACLs" columns=${columns} rows=${rows} tools=${add} empty="No ACLs." searchable=${!user} />
    <//>
    ${deleting && html`<${DeleteAcl} acl=${deleting} security=${security} onDone=${onDone} close=${close} />`}`;
}

const DeleteAcl = ({ acl, security, onDone, close }) =>
  html`<${Dialog} title="Delete ACL" onClose=${close}>
    <${Form} action="Delete" tone="danger" onSubmit=${() => call("delete-acl", acl).then(close).then(onDone)}>
      <${ManagedWarning} user=${userOf(acl.principal)} managed=${security.managed} />
      <${LockOutWarning} security=${security} acls=${security.acls.filter((each) => described(each) !== described(acl))} />
      <${Note} text=${acl.principal === principalOf("*") && "This ACL applies to every user."} />
      <p>${described(acl)}</p>
    <//>
  <//>`;

/** Returns the resource that a user meant who used * as a wildcard where it is none. The server refuses such an ACL. */
function meantBy({ name, pattern }) {
  const typed = name.trim();
  if (!typed.endsWith("*") || (typed === "*" && pattern === LITERAL)) return null;
  const prefix = typed.replace(/\*+$/, "");
  return prefix ? { name: prefix, pattern: PREFIXED } : { name: "*", pattern: LITERAL };
}

function AddAcl({ user, security, onDone, close }) {
  const [type, setType] = useState(TOPIC);
  const [host, setHost] = useState("*");
  const [principal, setPrincipal] = useState(principalOf(user ?? ""));
  const [permission, setPermission] = useState(ALLOW);
  const [resource, setResource] = useState({ name: "", pattern: LITERAL });
  const [chosen, setChosen] = useState({}); // by the operation's name
  const isCluster = type === CLUSTER;
  const meant = !isCluster && meantBy(resource);
  const acls = Object.entries(OPERATIONS)
    .filter(([, name]) => chosen[name] && APPLICABLE[type].includes(name))
    .map(([operation]) => ({
      principal: user ? principalOf(user) : principal.trim(),
      host: host.trim(),
      resource_type: type,
      resource_name: isCluster ? CLUSTER_NAME : resource.name.trim(),
      pattern_type: isCluster ? LITERAL : resource.pattern,
      operation: Number(operation),
      permission,
    }));
  async function add() {
    if (acls.length === 0) throw new Error("select at least one operation");
    await call("create-acls", { acls });
    close();
    onDone();
  }
  const options = (names, codes) => codes.map((code) => [code, names[code]]);
  const checkbox = (name) => html`<label key=${name} class="row">
    <input type="checkbox" checked=${Boolean(chosen[name])} onChange=${(event) => setChosen({ ...chosen, [name]: event.target.checked })} />${name}
  </label>`;
  const outlivesResource = `This ACL will not be part of the user's AutoMQUser resource. The operator keeps it, even
    after the resource is deleted.`;
  return html`<${Form} action="Add" onSubmit=${add}>
    ${!user &&
    html`<${Field} label="Principal (User:* for all users)" value=${principal} pattern="User:.+" title="User:NAME" required
      onInput=${(event) => setPrincipal(event.target.value)} />`}
    <div class="fields">
      <${Select} label="Permission" options=${options(PERMISSIONS, [ALLOW, DENY])}
        onChange=${(event) => setPermission(Number(event.target.value))} />
      <${Select} label="Resource type" options=${options(RESOURCE_TYPES, Object.keys(APPLICABLE))}
        onChange=${(event) => setType(Number(event.target.value))} />
      <${Field} label="Host" value=${host} required onInput=${(event) => setHost(event.target.value)} />
    </div>
    ${!isCluster &&
    html`<div class="fields">
      <${Field} label="Resource name (* for all)" value=${resource.name} required
        onInput=${(event) => setResource({ ...resource, name: event.target.value })} />
      <${Select} label="Pattern" value=${resource.pattern} options=${options(PATTERNS, [LITERAL, PREFIXED])}
        onChange=${(event) => setResource({ ...resource, pattern: Number(event.target.value) })} />
    </div>`}
    ${meant &&
    html`<p class="notice warn row spread">
      A * is a wildcard only as a whole literal name.
      <button type="button" onClick=${() => setResource(meant)}>Use ${PATTERNS[meant.pattern]} ${meant.name}</button>
    </p>`}
    <fieldset><legend>Operations</legend>${APPLICABLE[type].map(checkbox)}</fieldset>
    <${Note} text=${host.trim() !== "*" && HOST_WARNING} />
    <${LockOutWarning} security=${security} acls=${[...security.acls, ...acls]} />
    <${Note} text=${security.managed?.has(userOf(principal.trim())) && outlivesResource} />
  <//>`;
}
