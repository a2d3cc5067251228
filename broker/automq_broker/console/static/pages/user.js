// The page of one user: its credentials, ACLs and quotas.
import { useSecurity } from "../lib/security.js";
import { html } from "../lib/ui.js";
import { Heading, Loaded } from "../parts/blocks.js";
import { Action } from "../parts/forms.js";
import { Acls } from "./acls.js";
import { Quotas } from "./quotas.js";
import { CreateUser, DeleteUser, ManagedWarning, SetPassword } from "./user-actions.js";

export function User({ name }) {
  const poll = useSecurity();
  const mechanisms = poll.data?.credentials?.filter(({ user }) => user === name).map(({ mechanism }) => mechanism);
  const given = { user: name, managed: poll.data?.managed, onDone: poll.refresh, needs: ["ALTER"], denied: poll.data?.denied };
  const actions = mechanisms?.length
    ? html`<${Action} label="Delete user" content=${DeleteUser} security=${poll.data} ...${given} />
        <${Action} label="Change password" content=${SetPassword} ...${given} />`
    : html`<${Action} key="create" label="Create credential" content=${CreateUser} ...${given} />`;
  const show = (security) =>
    html`${security.managed && html`<${ManagedWarning} user=${name} managed=${security.managed} />`}
      <${Acls} security=${security} user=${name} onDone=${poll.refresh} />
      <${Quotas} security=${security} user=${name} onDone=${poll.refresh} />`;
  return html`<${Heading} title=${name} about=${mechanisms && (mechanisms.join(", ") || "No SCRAM credential")}>
      ${mechanisms && actions}
    <//>
    <${Loaded} poll=${poll} show=${show} />`;
}
