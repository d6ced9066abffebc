/**
 * Checks that random commands have the same effect in src/upgrade as in the source code of the
 * release that wrote format 1.
 */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { buildRelease } from "../../../scripts/shared/releases.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis, revision } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import type { Reply } from "../../../src/operations/command.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { decodeFormat1Command, decodeFormat1Reply } from "../../../src/upgrade/format1-commands.ts";
import { loadFormat1Snapshot } from "../../../src/upgrade/format1-snapshot.ts";
import {
  applyFormat1Command,
  createFormat1Store,
  type Format1Store,
} from "../../../src/upgrade/format1-store.ts";
import { lacksRelease } from "../../support/harness/skip.ts";

/**
 * Returns a generator of random commands in that release's types. It picks existing revisions,
 * leases and sessions from `store`.
 */
function commandGenerator(seed: number, store: Format1Store) {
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

/** Zeroes the fields that format 1 replies do not have. */
function comparable(reply: Reply): object {
  if (reply.kind === "written") return { ...reply, lease: 0 };
  return reply.kind === "lease-revoked" ? { ...reply, revision: 0 } : reply;
}

const contentsOf = ({ keys, leases, sessions }: Format1Store) => ({
  keys,
  leases: [...leases],
  sessions: [...sessions].map(([id, { replies, ...session }]) => ({
    ...{ id, ...session },
    replies: new Map([...replies].map(([sequence, reply]) => [sequence, comparable(reply)])),
  })),
});

test.skipIf(lacksRelease("c388a25"))(
  "after random commands, the format 1 store matches the snapshot that the release writes",
  async () => {
    const { tree } = await buildRelease("c388a25");
    const files = [
      "kv/store",
      "codec/command",
      "codec/reply",
      "codec/store-sections",
      "journal/snapshot-format",
    ];
    const modules = await Promise.all(files.map((file) => import(join(tree, "src", `${file}.ts`))));
    const old = Object.assign({}, ...modules);
    const replyKinds = new Set<string>();
    for (let seed = 1; seed <= 20; seed++) {
      const [oldStore, store] = [old.emptyStore(), createFormat1Store()];
      const next = commandGenerator(seed, store);
      for (let index = logIndex(1); index <= 1000; index++) {
        const { time, command } = next();
        const bytes = old.encodeCommand(command);
        const oldReply = old.apply(oldStore, { index, time }, old.decodeCommand(bytes));
        const reply = applyFormat1Command(store, { index, time }, decodeFormat1Command(bytes)!);
        const expected = decodeFormat1Reply(old.encodeReply(oldReply), revision(0));
        if (expected !== null) expect(comparable(reply!)).toEqual(expected);
        replyKinds.add(oldReply.kind);
        if (index % 20 !== 0) continue;

        const configuration = { voters: [1], outgoing: [], learners: [] };
        const head = { cluster: 1, last: { index, term: 1 }, time, configuration };
        const [encoder, reader] = [
          new old.SnapshotEncoder(head),
          new old.StoreReader(oldStore, 64),
        ];
        encoder.header(head);
        for (let block = reader.next(); block !== null; block = reader.next())
          encoder.section(block);
        encoder.end();
        const file: Uint8Array = encoder.takeWritten();
        const read = (offset: number, length: number) => file.slice(offset, offset + length);
        const loaded = loadFormat1Snapshot({ size: file.length, read }, encoder.id());
        if (loaded.kind === "invalid") throw new Error(`seed ${seed}: ${loaded.reason}`);
        expect(contentsOf(store)).toEqual(contentsOf(loaded.format1Store));
      }
    }
    // This is every kind of reply except those for limits and for lists at an earlier index.
    expect(replyKinds.size).toBe(21);
  },
);
