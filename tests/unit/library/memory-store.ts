/**
 * The library's key calls on a real store, without a cluster or a network. A test can run one
 * component against it and check what ends up in the store, whatever requests were used.
 */
import { featureLevel, logIndex, millis } from "../../../src/base/ids.ts";
import { BoatError } from "../../../src/library/errors.ts";
import { keyCallsOf } from "../../../src/library/key-calls.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { isReadOperation } from "../../../src/operations/declarations.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { storeDefinition } from "../../../src/store/machine.ts";

/**
 * Creates the store. `now` returns the cluster time, and `epoch` is the wall-clock time at cluster
 * time 0.
 */
export function createMemoryStore({ level = latestLevel, now = () => 0, epoch = 2 ** 41 } = {}) {
  const machine = storeDefinition().create();
  machine.setLevel(featureLevel(level));
  let index = 0;

  /** Applies a command. Returns null if the feature level does not support it. */
  function apply(command) {
    index += 1;
    const position = { index: logIndex(index), time: millis(now()) };
    return machine.apply(encodeCommand(command), position, null);
  }

  function execute(operation) {
    if (isReadOperation(operation))
      return machine.isQueryTooNew(operation) ? null : machine.query(operation, millis(now()));
    const { session } = apply({ kind: "register", nonce: index });
    return apply({ kind: "request", session, sequence: 1, acknowledged: 0, operation });
  }

  async function send(operation, _options?, how?) {
    const reply = how?.levelMin > level ? null : execute(operation);
    if (reply === null) throw new BoatError("too low", { code: "level-too-low", applied: "no" });
    return { reply };
  }

  const setTimeOfDay = (unixMs: number) => void apply({ kind: "time", unixMs, doubtMs: 0 });
  setTimeOfDay(epoch + now());
  const requests = { send, read: send };
  const calls = keyCallsOf(requests);
  return {
    machine,
    requests,
    calls,
    setTimeOfDay,
    put: (key: string, value: unknown = "") => calls.txn({ do: [{ put: key, value }] }),
    /** Returns the keys under `prefix`, with the prefix removed. */
    names: async (prefix: string) =>
      (await calls.list({ prefix })).map(({ key }) => key.slice(prefix.length)),
    /** Returns the parsed JSON values of the keys under `prefix`. */
    values: async (prefix: string) => (await calls.list({ prefix })).map((entry) => entry.json()),
  };
}
