// The Users page: tabs for all users, all ACLs and all quotas.
import { link } from "../lib/route.js";
import { useSecurity, userOf } from "../lib/security.js";
import { html } from "../lib/ui.js";
import { Badge, Card, Heading, Loaded, Note, Tabs } from "../parts/blocks.js";
import { Action } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";
import { Acls } from "./acls.js";
import { Quotas, quotaSummary } from "./quotas.js";
import { CreateUser, userLink } from "./user-actions.js";

const TABS = { users: "Users", acls: "ACLs", quotas: "Quotas" };

export function Users({ tab: requested }) {
  const tab = Object.hasOwn(TABS, requested) ? requested : "users";
  const poll = useSecurity();
  const View = { users: UserList, acls: Acls, quotas: Quotas }[tab];
  return html`<${Heading} title="Users" about="SCRAM credentials, ACLs and quotas">
      <${Action} label="Create user" tone="primary" disabled=${!poll.data} needs=${["ALTER"]} denied=${poll.data?.denied}
        content=${CreateUser} managed=${poll.data?.managed} />
    <//>
    <${Tabs} label="Users" tabs=${TABS} current=${tab} href=${(each) => link("users", { tab: each })} />
    <${Loaded} poll=${poll} show=${(security) => html`<${View} security=${security} onDone=${poll.refresh} />`} />`;
}

function UserList({ security: { credentials, acls, quotas, managed, unavailable } }) {
  const credentialsOf = Map.groupBy(credentials ?? [], ({ user }) => user);
  const aclsOf = Map.groupBy(acls ?? [], ({ principal }) => userOf(principal));
  const quotasOf = Map.groupBy(quotas ?? [], ({ entity }) => entity.user);
  // Users of OAuth and client certificates have no credential here; they appear through their ACLs and quotas.
  const names = new Set([...credentialsOf.keys(), ...aclsOf.keys(), ...quotasOf.keys(), ...(managed ?? [])]);
  const rows = [...names].filter(Boolean).map((name) => ({ name }));
  const mechanisms = ({ name }) => credentialsOf.get(name)?.map(({ mechanism }) => mechanism) ?? [];
  const columns = [
    text("User", (row) => row.name, userLink),
    text("SCRAM credentials", (row) => mechanisms(row).join(", ") || "–"),
    number("ACLs", (row) => acls && (aclsOf.get(row.name)?.length ?? 0)),
    text("Quotas", (row) => quotaSummary(quotasOf.get(row.name) ?? [])),
    text(
      "Managed by",
      (row) => (managed?.has(row.name) ? "Operator" : ""),
      (owner) => (owner ? html`<${Badge} tone="accent">${owner}<//>` : "–"),
    ),
  ];
  return html`<${Note} text=${unavailable.credentials ?? unavailable.acls} />
    <${Card}><${Table} label="Users" columns=${columns} rows=${rows} empty="No users yet." searchable sorted /><//>`;
}
