/** Records random logs of file format 1, with the replies and snapshots of the release that wrote it. */
import { join } from "node:path";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, type Millis, millis } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { decodeFormat1Command } from "../../../src/upgrade/format1-commands.ts";
import {
  applyFormat1Command,
  createFormat1Store,
  type Format1Store,
} from "../../../src/upgrade/format1-store.ts";
import type { Format1Entry } from "./recorded-logs.ts";

/**
 * Returns a generator of random commands in that release's types. It picks existing revisions,
 * leases and sessions from `store`.
 */
function commandGenerator(
  seed: number,
  store: Format1Store,
): () => { time: Millis; command: object } {
  const random = seededRandom(seed);
  const any = <const T>(...items: readonly T[]): T => pick(random, items);
  const some = <T>(item: () => T): T[] => Array.from({ length: any(0, 1, 2, 3) }, item);
  const key = () => any("a", "b", "c", "\xff");
  const value = () =>
    encodeUtf8(any("", "0", "-7", "007", "x", "é", "9007199254740991", "9007199254740992"));
  const someRevision = () => store.keys.get(key())?.revision ?? 0;
  const lease = () => any(1, ...store.leases.keys());
  const ttlMs = () => any(100, 1000, 5000);
  const relation = () => any("=", "!=", "<", "<=", ">", ">=");
  const condition = () => ({ kind: any("always", "absent", "revision"), revision: someRevision() });
  const guard = (depth: number): object => {
    const kind = depth === 0 ? any("exists", "revision", "value") : any("not", "and", "or");
    if (kind === "not") return { kind, guard: guard(depth - 1) };
    if (kind === "and" || kind === "or") return { kind, guards: some(() => guard(depth - 1)) };
    return { kind, key: key(), relation: relation(), revision: someRevision(), value: value() };
  };
  const step = () => ({
    kind: any("put", "delete", "get", "incr"),
    key: key(),
    value: value(),
    condition: { kind: "always" },
    by: any(-3, 0, 1),
  });
  const list = () => ({
    ...{
      kind: "list",
      prefix: "",
      from: any("", "a"),
      to: "",
      after: "",
      limit: 9,
      show: "values",
    },
    revision: { kind: "now" },
  });
  const operation = any.bind(
    null,
    step,
    list,
    () => ({ ...step(), kind: "put", condition: condition() }),
    () => ({ ...step(), kind: "cas", expected: value() }),
    () => ({
      ...{ ...step(), kind: "put-leased", condition: condition() },
      tenure: { kind: any("own", "granted"), ttlMs: ttlMs(), lease: lease() },
    }),
    () => ({
      kind: "txn",
      guard: guard(any(0, 0, 1, 2)),
      holding: some(step),
      otherwise: some(step),
    }),
    () => ({
      kind: any("lease-grant", "lease-revoke", "lease-keep-alive", "leases", "noop"),
      ...{ ttlMs: ttlMs(), lease: lease(), after: 0, limit: 9 },
    }),
  ) as () => () => object;
  let time = 0;
  const command = (): object => {
    const kind = any("register", "expire", "expire", ...Array<string>(30).fill("request"));
    if (kind === "register") return { kind, nonce: 1 };
    if (kind === "expire") return { kind, leases: [...store.leases.keys()] };
    const session = any(1, ...store.sessions.keys());
    const { acknowledged = 1, replies = new Map() } = store.sessions.get(session) ?? {};
    const next = acknowledged + replies.size;
    const sequence = any(1, acknowledged, acknowledged + 1024, ...Array<number>(9).fill(next));
    return { kind, session, sequence, acknowledged: any(0, 1, next), operation: operation()() };
  };
  return () => {
    time += any(...Array<number>(200).fill(50), 12 * 60 * 60 * 1000);
    return { time: millis(time), command: command() };
  };
}

/** `tree` is the folder with the release's source. */
export async function recordFormat1Logs(tree: string): Promise<Format1Entry[][]> {
  const files = [
    "kv/store",
    "codec/command",
    "codec/reply",
    "codec/store-sections",
    "journal/snapshot-format",
  ];
  const modules = await Promise.all(files.map((file) => import(join(tree, "src", `${file}.ts`))));
  const old = Object.assign({}, ...modules);

  const snapshotOf = (oldStore: object, index: number, time: number): Format1Entry[3] => {
    const configuration = { voters: [1], outgoing: [], learners: [] };
    const head = { cluster: 1, last: { index, term: 1 }, time, configuration };
    const [encoder, reader] = [new old.SnapshotEncoder(head), new old.StoreReader(oldStore, 64)];
    encoder.header(head);
    for (let block = reader.next(); block !== null; block = reader.next()) encoder.section(block);
    encoder.end();
    return { file: encoder.takeWritten().slice(), id: encoder.id() };
  };

  return Array.from({ length: 6 }, (_, seed) => {
    const [oldStore, store] = [old.emptyStore(), createFormat1Store()];
    const next = commandGenerator(seed + 1, store);
    return Array.from({ length: 1000 }, (_, at): Format1Entry => {
      const [index, { time, command }] = [logIndex(at + 1), next()];
      const bytes = old.encodeCommand(command).slice();
      const reply = old.apply(oldStore, { index, time }, old.decodeCommand(bytes));
      applyFormat1Command(store, { index, time }, decodeFormat1Command(bytes)!);
      const snapshot = index % 50 === 0 ? snapshotOf(oldStore, index, time) : null;
      return [time, bytes, old.encodeReply(reply).slice(), snapshot];
    });
  });
}
