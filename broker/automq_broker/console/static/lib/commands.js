// Builds the CLI command that is equivalent to an action in the console. Every argument is quoted for a POSIX shell.
const quoted = (word) => (/^[\w.,:/-]+$/.test(word) ? word : `'${String(word).replaceAll("'", `'\\''`)}'`);

/** Returns the options with which a command reaches the visitor's cluster. */
export function connectionOptions(visitor) {
  const properties = visitor.needs_properties ? ["--command-config", "client.properties"] : [];
  return ["--bootstrap-server", visitor.bootstrap, ...properties];
}

function automq(visitor, verb, options, argument) {
  const name = argument.startsWith("-") ? ["--", argument] : [argument];
  return ["automq", ...verb.split(" "), ...connectionOptions(visitor), ...options, ...name].map(quoted).join(" ");
}

export function undoResetCommand(visitor, group, topic, sinceMs) {
  return automq(visitor, "group undo-reset", ["--since", new Date(sinceMs).toISOString(), "--topic", topic], group);
}

export function consumeCommand(visitor, topic, { partition, offset }) {
  return automq(visitor, "consume", ["--partition", partition, "--offset", offset, "--max-messages", 1], topic);
}

/** Returns null for a record that `automq produce` cannot send, because it reads one record per line. */
export function produceCommand(visitor, { topic, partition, key, value, headers }) {
  if (!value || /[\r\n]/.test(value) || key?.includes("|")) return null;
  const options = ["--partition", partition, ...headers.flatMap((pair) => ["--header", pair.join("=")])];
  if (key) options.push("--key-separator", "|");
  return `printf '%s\\n' ${quoted(key ? `${key}|${value}` : value)} | ${automq(visitor, "produce", options, topic)}`;
}
