// Loads users, ACLs and quotas, and names Kafka's codes for them.
import { call } from "./api.js";
import { precise } from "./format.js";
import { usePoll } from "./poll.js";
import { useVisitor } from "./ui.js";
import { binarySize } from "./units.js";

const SECURITY_POLL_MS = 10_000;
const USER_PREFIX = "User:";

export const [TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID] = [2, 3, 4, 5];
export const [LITERAL, PREFIXED] = [3, 4];
export const [DENY, ALLOW] = [2, 3];
export const RESOURCE_TYPES = {
  [TOPIC]: "Topic",
  [GROUP]: "Group",
  [CLUSTER]: "Cluster",
  [TRANSACTIONAL_ID]: "Transactional ID",
  6: "Delegation token",
  7: "User",
};
export const OPERATIONS = {
  2: "All",
  3: "Read",
  4: "Write",
  5: "Create",
  6: "Delete",
  7: "Alter",
  8: "Describe",
  9: "ClusterAction",
  10: "DescribeConfigs",
  11: "AlterConfigs",
  12: "IdempotentWrite",
  13: "CreateTokens",
  14: "DescribeTokens",
  15: "TwoPhaseCommit",
};

const perSecond = (value) => `${precise(value)}/s`;
const byteRate = (value) => `${binarySize(value)}/s`;
export const QUOTAS = {
  producer_byte_rate: { title: "Produce", unit: "bytes/s", format: byteRate },
  consumer_byte_rate: { title: "Fetch", unit: "bytes/s", format: byteRate },
  request_percentage: { title: "Request time", unit: "%", format: (value) => `${precise(value)}%` },
  controller_mutation_rate: { title: "Partition changes", unit: "per second", format: perSecond },
  connection_creation_rate: { title: "New connections", unit: "per second", format: perSecond, isForIp: true },
};

export const principalOf = (user) => USER_PREFIX + user;
/** Returns the user that a principal names, or null for `User:*` and for other principal types. */
export const userOf = (principal) =>
  principal.startsWith(USER_PREFIX) && principal !== principalOf("*") ? principal.slice(USER_PREFIX.length) : null;

/** Returns why a user cannot act if one of the operations that the action `needs` is `denied`. */
export function lacking(needs = [], denied = []) {
  const missing = needs.filter((operation) => denied.includes(operation));
  return missing.length ? `You lack the permission ${missing.join(" and ")}` : undefined;
}

/** Whether one of `users` may change users and ACLs. Without ACLs, every user may. Super users are not known here. */
export function hasAdministrator(users, acls) {
  if (!acls) return users.length > 0;
  const isAlter = (acl) => acl.resource_type === CLUSTER && ["All", "Alter"].includes(OPERATIONS[acl.operation]);
  const having = (permission) => new Set(acls.filter((acl) => isAlter(acl) && acl.permission === permission).map((acl) => acl.principal));
  const [allowed, refused] = [having(ALLOW), having(DENY)];
  const isIn = (principals, user) => principals.has(principalOf(user)) || principals.has(principalOf("*"));
  return users.some((user) => isIn(allowed, user) && !isIn(refused, user));
}

/** Polls the "users" call. `managed` is the Set of users that the operator manages, or null if that is unknown. */
export function useSecurity() {
  const canSeeCluster = !useVisitor().why_no_cluster;
  async function managedUsers(signal) {
    if (!canSeeCluster) return null;
    // The page also works if only the admin API fails.
    const found = await call("cluster", { view: "managed-users" }, signal).catch(() => null);
    return found && new Set(found.users);
  }
  async function load(signal) {
    const [lists, managed] = await Promise.all([call("users", {}, signal), managedUsers(signal)]);
    return { ...lists, managed };
  }
  return usePoll(load, () => SECURITY_POLL_MS);
}
