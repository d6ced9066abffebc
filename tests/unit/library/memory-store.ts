/**
 * The library's key calls on a real store, without a cluster or a network. A test can run one
 * component against it and check what ends up in the store, whatever requests were used.
 */
import { featureLevel, logIndex, millis } from "../../../src/base/ids.ts";
import { BoatError } from "../../../src/library/errors.ts";
import { keyCallsOf } from "../../../src/library/key-calls.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { isReadOperation } from "../../../src/store/operations/command.ts";
import { encodeCommand } from "../../../src/store/operations/encoding.ts";

/** `now` returns the cluster time. The time of day is `epoch` when that is 0. */
export function createMemoryStore({ level = latestLevel, now = () => 0, epoch = 2 ** 41 } = {}) {
  const machine = storeDefinition().create();
  machine.setLevel(featureLevel(level));
  let index = 0;

  /** Returns null if the feature level does not have the command. */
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

  async function send(operation) {
    const reply = execute(operation);
    if (reply === null) throw new BoatError("too low", { code: "level-too-low", applied: "no" });
    return { reply };
  }

  const setTimeOfDay = (unixMs: number) => void apply({ kind: "time", unixMs, doubtMs: 0 });
  setTimeOfDay(epoch + now());
  const requests = { send, read: send };
  const calls = keyCallsOf(requests);
  return {
    requests,
    calls,
    setTimeOfDay,
    put: (key: string, value: unknown = "") => calls.txn({ do: [{ put: key, value }] }),
    /** The keys with this prefix, without it. */
    names: async (prefix: string) =>
      (await calls.list({ prefix })).map(({ key }) => key.slice(prefix.length)),
    /** The JSON values of the keys with this prefix. */
    values: async (prefix: string) => (await calls.list({ prefix })).map((entry) => entry.json()),
  };
}
