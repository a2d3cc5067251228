// Makes a dialog act on the state that it showed, or refuse.
import { SLOW_POLL_MS, usePoll } from "./poll.js";
import { useState } from "./ui.js";

const CHANGED = "the details above have changed since the dialog opened, so nothing was done. Review them and confirm again.";

/**
 * Loads the state when a dialog opens, and returns it like a poll whose data stays the same.
 *
 * The dialog awaits `confirm()` before it acts. That loads the state again. If `essence(state)` differs, it replaces the
 * data and throws. A change can still follow the check, so an action that destroys data also names its topic by id.
 */
export function useReviewed(load, essence = (state) => state) {
  const poll = usePoll(
    (signal, loaded) => loaded ?? load(signal),
    () => SLOW_POLL_MS,
  );
  const [newer, setNewer] = useState(null);
  const data = newer ?? poll.data;
  async function confirm() {
    const now = await load();
    if (JSON.stringify(essence(now)) === JSON.stringify(essence(data))) return;
    setNewer(now);
    throw new Error(CHANGED);
  }
  return { data, error: poll.error, confirm };
}
