/**
 * Fuzzes the store with client commands. Every node applies the commands that the leader accepts,
 * so an exception here would stop the whole cluster.
 */
import { assert, must } from "../../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, term } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import { formatSexp } from "../../../../src/base/sexpr.ts";
import { latestLevel } from "../../../../src/machine/feature-level.ts";
import { accessChangeSchema } from "../../../../src/operations/access-commands.ts";
import { encodeAuthor, withAuthor } from "../../../../src/operations/author-header.ts";
import {
  decodeCommand,
  memberUrlsSchema,
  operationSchema,
  replySchema,
} from "../../../../src/operations/encoding.ts";
import { commandToSexp, replyToSexp } from "../../../../src/operations/sexpr.ts";
import { userChangeSchema } from "../../../../src/operations/user-commands.ts";
import { packValue } from "../../../../src/protocol/messagepack.ts";
import { encodeSnapshot, loadSnapshot } from "../../../../src/storage/snapshot.ts";
import { type StoreMachine, storeDefinition } from "../../../../src/store/machine.ts";
import { encodeWithDamage, generateField } from "../fields.ts";
import { anyOf, oneIn, pick, times } from "../mutate.ts";
import { checkEqual, type Note, type Target } from "../target.ts";

export const definition = storeDefinition({ hashSeed: 1 });

export function newMachine(): StoreMachine {
  const machine = definition.create();
  machine.setLevel(latestLevel);
  return machine;
}

/** Generates `count` encoded commands. The first command registers session 1. */
export function generateCommands(random: Random, count: number): readonly Uint8Array[] {
  const letter = () => Uint8Array.of(0x61 + random.below(3));
  const operation = (): unknown =>
    anyOf<unknown>(
      random,
      ...times(6, () => () => generateField(random, operationSchema)),
      () => [1, letter(), letter(), [0], pick(random, [null, [0, 1000], [1, 1 + random.below(2)]])],
      // These cases are spelled out because random fields rarely form a valid queue or rate limit
      // operation, or refer to an existing lease.
      () =>
        pick(random, [
          [40, encodeUtf8("a/"), encodeUtf8("b"), encodeUtf8(""), random.below(300), letter()],
          [41, encodeUtf8("a/"), encodeUtf8("b"), encodeUtf8("c/"), random.below(300), 2],
          [42, letter(), 3, 1000, 1 + random.below(3)],
        ]),
      () =>
        pick(random, [
          [11, 1000, 1 + random.below(2)],
          [12 + random.below(2), 1 + random.below(2)],
        ]),
      () => [60, generateField(random, accessChangeSchema)],
      () => [60, [20, generateField(random, userChangeSchema)]],
    );
  return times(count, (at) => {
    if (at === 0) return packValue([0, 1]);
    const field = oneIn(random, 12)
      ? pick(random, [
          [0, at],
          [2, [random.below(20)]],
          [3, [1 << 30, 1 << 30, 1 << 20]],
          [4, generateField(random, memberUrlsSchema)],
        ])
      : [1, 1, at, Math.max(1, at - 5), operation()];
    const bytes = oneIn(random, 4) ? encodeWithDamage(random, field) : packValue(field);
    if (!oneIn(random, 8)) return bytes;
    const child = oneIn(random, 4)
      ? encodeWithDamage(random, [1, 2 ** 47, []]).subarray(0, 768)
      : null;
    const author = {
      serial: 1 + random.below(at),
      name: "a",
      child,
      isOnBehalf: !oneIn(random, 4),
    };
    return withAuthor(encodeAuthor(author), bytes);
  });
}

export function applyAll(
  machine: StoreMachine,
  commands: readonly Uint8Array[],
  note: Note,
  firstIndex = 1,
): void {
  for (const [at, bytes] of commands.entries()) {
    const position = {
      index: logIndex(firstIndex + at),
      time: millis(Math.min(machine.store.time + 100, 2 ** 47)),
    };
    const proposal = machine.validate(bytes);
    definition.summarize?.(bytes);
    const reply = machine.apply(bytes, position, proposal?.decoded ?? null);
    while (machine.store.slices.hasWork) machine.store.slices.advance();
    note(reply?.kind ?? "refused");
    assert(reply !== null || proposal === null, "a command that the leader accepts has a reply");
    if (reply === null) continue;
    formatSexp(commandToSexp(must(decodeCommand(bytes), "an applied command can be decoded")));
    formatSexp(replyToSexp(reply));
    if (replySchema.decode(replySchema.encode(reply)) === null)
      checkEqual(null, reply, "a client can decode the reply");
  }
}

const configuration = { voters: [nodeId(1)], outgoing: [], learners: [] };

export function snapshotOf(machine: StoreMachine, blockBytes: number): Uint8Array {
  const last = { index: logIndex(1000), term: term(1) };
  const { level, time } = machine.store;
  return encodeSnapshot(
    { cluster: 1, last, time, configuration, level },
    machine.snapshot(blockBytes),
  ).bytes;
}

export const sourceOf = (bytes: Uint8Array) => ({
  size: bytes.length,
  read: (offset: number, length: number) => bytes.slice(offset, offset + length),
});

export function checkSnapshot(machine: StoreMachine): void {
  const bytes = snapshotOf(machine, 64);
  const loaded = loadSnapshot(sourceOf(bytes), null, definition.restore);
  if (loaded.kind !== "loaded")
    return checkEqual(loaded, "loaded", "the snapshot of a store can be loaded");
  checkEqual(loaded.content.hash, machine.hash, "a snapshot keeps the hash");
  checkEqual(snapshotOf(loaded.content, 64), bytes, "a snapshot keeps the store");
}

export const commands: Target = {
  name: "commands",
  reaches: ["refused", "written", "transacted", "access", "denied", "jumped", "lease-revoked"],
  generate(random) {
    const input = generateCommands(random, 40);
    return {
      input,
      check(note) {
        const machine = newMachine();
        applyAll(machine, input, note);
        checkSnapshot(machine);
      },
    };
  },
};
