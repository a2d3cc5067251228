// API calls and the session that authenticates them. The session is stored only in this tab.
// Its key includes the path, because clusters behind a gateway share an origin and must not share sessions.
const SESSION = `automq.session:${location.pathname}`;
const TIMEOUT_MS = 30_000;
export const SESSION_CHANGED = "automq:session";
const OTHERS_SHOWN = 3;
/** The brokers' consoles as of the last session call: `own` is a URL, and `others` has one for each node id. */
let consoles = null;

export async function call(name, request = {}, signal = undefined) {
  const response = await post(name, request, signal);
  if (response.ok) {
    const answer = await response.json();
    if (name === "session") consoles = answer.visitor?.consoles;
    return answer;
  }
  if (response.status === 401 && name !== "login") keepSession("");
  if (response.status === 413) throw new Error("the request exceeds the console's limit of 64 KiB");
  const problem = await response.json().catch(() => ({}));
  throw new Error(problem.detail ?? `the server returned HTTP status ${response.status}`);
}

async function post(name, request, signal) {
  try {
    return await fetch(`api/${name}`, {
      method: "POST",
      headers: { "Content-Type": "application/json", Authorization: sessionStorage.getItem(SESSION) ?? "" },
      body: JSON.stringify(request),
      signal: AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), signal].filter(Boolean)),
    });
  } catch (cause) {
    const error = new Error(`cannot connect to the console server at ${location.host}`, { cause });
    throw Object.assign(error, alternatives());
  }
}

/**
 * Returns where the visitor can go while this broker is down. A browser that does not use this broker's own address
 * comes through a port-forward or a proxy, and cannot reach the other brokers' addresses either.
 */
function alternatives() {
  const others = Object.entries(consoles?.others ?? {});
  if (!others.length) return {};
  const hostOf = (url) => new URL(url).host.replace(/^localhost\b/, "127.0.0.1");
  if (hostOf(consoles.own) === hostOf(location.href)) return { otherConsoles: others.slice(0, OTHERS_SHOWN) };
  return { advice: "Every broker serves this console. If you use a port-forward, start it again to reach another one." };
}

export async function signIn(credentials) {
  keepSession((await call("login", credentials)).authorization);
}

export function signOut() {
  return call("logout").finally(() => keepSession(""));
}

/** Moves the access key that `automq console` prints from the URL into the session. */
export function adoptKey() {
  const key = location.hash.match(/^#key=([\w-]+)$/)?.[1];
  if (!key) return;
  history.replaceState(null, "", "#/");
  keepSession(`Bearer ${key}`);
}

function keepSession(authorization) {
  sessionStorage.setItem(SESSION, authorization);
  dispatchEvent(new Event(SESSION_CHANGED));
}
