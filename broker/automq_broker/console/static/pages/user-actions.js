// The forms that create a user, change its password and delete it.
import { call } from "../lib/api.js";
import { go, link } from "../lib/route.js";
import { hasAdministrator } from "../lib/security.js";
import { html, useState, useVisitor } from "../lib/ui.js";
import { Note, UnencryptedWarning } from "../parts/blocks.js";
import { Field, Form, Select } from "../parts/forms.js";

const MECHANISMS = ["SCRAM-SHA-512", "SCRAM-SHA-256"].map((name) => [name, name]);
const MANAGED = `The operator (or another client of POST /v1/users) manages this user. It will undo changes to the
  password and to the ACLs and quotas that it set. Edit the AutoMQUser resource instead.`;
const MAYBE_MANAGED = `The console cannot check whether an AutoMQUser resource manages this user. If one does, the operator
  will undo changes to the password and to the ACLs and quotas that it set.`;
const LOCK_OUT = `After this, no user with a password will have the permission ALTER on the cluster. Unless a super user or a
  user of OAuth or certificates can sign in, nobody can manage users and ACLs any more.`;

export const userLink = (name) => html`<a href=${link("user", { name })}>${name}</a>`;

/** Warns that the operator will undo a change to `user`. `managed` is null if the console cannot tell. */
export const ManagedWarning = ({ user, managed }) =>
  user && html`<${Note} text=${managed ? managed.has(user) && MANAGED : MAYBE_MANAGED} />`;

/** Warns if a change leaves no administrator. The change deletes the user `deleted`, or replaces all ACLs with `acls`. */
export function LockOutWarning({ security, deleted, acls = security.acls }) {
  const { name } = useVisitor();
  const users = [name, ...(security.credentials ?? []).map(({ user }) => user)];
  const remaining = users.filter((user) => user !== deleted);
  const hadOne = deleted === name || hasAdministrator(users, security.acls);
  return html`<${Note} text=${hadOne && !hasAdministrator(remaining, acls) && LOCK_OUT} />`;
}

const OwnUserWarning = ({ user }) => html`<${Note} text=${useVisitor().name === user && "This is your own user, so you will be signed out."} />`;

const PasswordFields = () =>
  html`<${UnencryptedWarning} />
    <${Field} label="Password" name="password" type="password" autocomplete="new-password" required />
    <${Field} label="Confirm password" name="confirmation" type="password" autocomplete="new-password" required />`;

function confirmed({ password, confirmation }) {
  if (password !== confirmation) throw new Error("the passwords do not match");
  return password;
}

export function CreateUser({ user, managed, onDone, close }) {
  const [typed, setTyped] = useState("");
  const name = user ?? typed.trim();
  async function create(fields) {
    await call("create-user", { user: name, mechanism: fields.mechanism, password: confirmed(fields) });
    onDone?.();
    close();
    go("user", { name });
  }
  return html`<${Form} action="Create" onSubmit=${create}>
    ${!user && html`<${Field} label="Name" required onInput=${(event) => setTyped(event.target.value)} />`}
    <${Select} label="Mechanism" name="mechanism" options=${MECHANISMS} />
    <${PasswordFields} />
    <${ManagedWarning} user=${name} managed=${managed} />
  <//>`;
}

export function SetPassword({ user, managed, close }) {
  const [isChanged, setChanged] = useState(false);
  async function change(fields) {
    await call("set-password", { user, password: confirmed(fields) });
    setChanged(true);
  }
  if (isChanged) {
    return html`<${Form} key="changed" action="Done" onSubmit=${close}>
      <p class="notice good" role="status">The password was changed.</p>
    <//>`;
  }
  return html`<${Form} action="Change" onSubmit=${change}>
    <${ManagedWarning} user=${user} managed=${managed} />
    <${OwnUserWarning} user=${user} />
    <p>New connections need the new password at once, and the user's console sessions end. Open connections stay open.</p>
    <${PasswordFields} />
  <//>`;
}

export function DeleteUser({ user, security, managed, onDone, close }) {
  const [typed, setTyped] = useState("");
  const remove = () => call("delete-user", { user }).then(close).then(onDone);
  return html`<${Form} action="Delete permanently" tone="danger" disabled=${typed !== user} onSubmit=${remove}>
    <${ManagedWarning} user=${user} managed=${managed} />
    <${OwnUserWarning} user=${user} />
    <${LockOutWarning} security=${security} deleted=${user} />
    <p>This deletes the SCRAM credentials of <strong>${user}</strong>. Its ACLs and quotas remain until you delete them,
      and would apply to a new user of the same name.</p>
    <${Field} label="Type the user's name" onInput=${(event) => setTyped(event.target.value)} />
  <//>`;
}
