/** Tests that unwritten changes wait in temporary files, and that these files are closed again. */
import { expect, spyOn, test } from "bun:test";
import * as fs from "node:fs";
import { Spool, TemporaryFileError } from "../../../src/backup/spool.ts";
import { PageBuffer, pageBufferLimits } from "../../../src/backup/writing/page-buffer.ts";
import * as resources from "../../../src/platform/resources.ts";
import { open } from "./fake-store-backup.ts";

const { memoryBytes, fileBytes } = pageBufferLimits;
const page = (length, byte) => new Uint8Array(length).fill(byte);
const isPage = (bytes, length, byte) => Buffer.compare(bytes, page(length, byte)) === 0;

function countFiles() {
  const [opened, closed] = [spyOn(fs, "openSync"), spyOn(fs, "closeSync")];
  return {
    open: () => opened.mock.calls.length - closed.mock.calls.length,
    [Symbol.dispose]: () => [opened, closed].forEach((spy) => void spy.mockRestore()),
  };
}

test("pages beyond the memory limit move to files, each of which closes with its last page", () => {
  using files = countFiles();
  using buffer = new PageBuffer();
  const lengths = [memoryBytes, 1, fileBytes - 1, 100, 200];
  const given = lengths.map(page);
  const counts = [];
  const held = given.map((bytes) => [buffer.hold(bytes), counts.push(files.open())][0]);
  expect([counts, given[2].length]).toEqual([[0, 1, 1, 2, 2], 0]);
  expect(held.every((one, at) => isPage(one.read(), lengths[at], at))).toBe(true);
  expect(held.map((one) => [one.release(), files.open()][1])).toEqual([2, 2, 1, 1, 0]);
  // The released memory is used again, and a closed file is not.
  buffer.hold(page(memoryBytes, 1));
  expect(files.open()).toBe(0);
  expect(isPage(buffer.hold(page(5, 7)).read(), 5, 7)).toBe(true);
  buffer[Symbol.dispose]();
  expect(files.open()).toBe(0);
});

test("a page that cannot be written stays in memory, and does not damage the other pages", () => {
  using files = countFiles();
  using buffer = new PageBuffer();
  const length = memoryBytes + 1;
  const held = [buffer.hold(page(length, 0))];
  {
    using _full = spyOn(fs, "writeFileSync").mockImplementation((descriptor) => {
      fs.writeSync(descriptor, "torn");
      throw new Error("ENOSPC");
    });
    held.push(buffer.hold(page(length, 1)), buffer.hold(page(length, 2)));
  }
  held.push(buffer.hold(page(length, 3)));
  expect(held.map((one, at) => isPage(one.read(), length, at))).toEqual([true, true, true, true]);
  for (const one of held) one.release();
  expect(files.open()).toBe(0);
});

test("a backup releases its pages after a merge, a gap and a failed fetch", async () => {
  const length = memoryBytes + 1;
  const { backup, state, target, context, fetchTo } = await open({ fileBytes: 2 * length });
  const unreleased = new Set();
  context.source.changes = async ({ from }, keep) => {
    if (from === state.compacted) return null;
    const held = keep(page(length, from));
    const { release } = held;
    unreleased.add(from);
    held.release = () => [expect(unreleased.delete(from)).toBe(true), release()];
    if (from === state.failing) throw new Error("no answer");
    return { to: from, pages: [held] };
  };
  using files = countFiles();
  const storeTo = async (revision) => {
    await fetchTo(revision);
    await backup.store(target);
    return [...unreleased];
  };
  expect([await storeTo(2), await storeTo(3), await storeTo(4)]).toEqual([[2], [], [4]]);
  state.compacted = 5;
  expect([await storeTo(5), await storeTo(6)]).toEqual([[4], [6]]);
  state.failing = 8;
  await expect(fetchTo(8)).rejects.toThrow("no answer");
  expect([[...unreleased], files.open()]).toEqual([[6], 1]);
  backup[Symbol.dispose]();
  expect(files.open()).toBe(0);
});

test("a short read of a temporary file fails instead of returning other bytes", () => {
  using opened = spyOn(fs, "openSync");
  using buffer = new PageBuffer();
  using spool = new Spool(0);
  const held = buffer.hold(page(memoryBytes + 1, 1));
  spool.append(page(11, 1));
  for (const { value } of opened.mock.results) fs.ftruncateSync(value, 10);
  expect(held.read).toThrow(`only 10 of ${memoryBytes + 1} bytes`);
  expect(() => spool.reader(100)(0, 11)).toThrow("only 10 of 11 bytes");
});

test("pages take at most three quarters of the temporary folder, and can leave it unharmed", () => {
  const length = memoryBytes + 1;
  using files = countFiles();
  using written = spyOn(Spool.prototype, "append");
  using _free = spyOn(resources, "measureFreeBytes").mockImplementation(
    () => (3 - written.mock.calls.length) * length,
  );
  using buffer = new PageBuffer();
  const held = [0, 1, 2].map((at) => buffer.hold(page(length, at)));
  expect([buffer.memoryBytes, files.open()]).toEqual([length, 1]);
  buffer.moveToMemory();
  expect([buffer.memoryBytes, files.open()]).toEqual([3 * length, 0]);
  expect(held.every((one, at) => isPage(one.read(), length, at))).toBe(true);
  for (const one of held) one.release();
  expect(buffer.memoryBytes).toBe(0);
});

const noSpace = new TemporaryFileError({ message: "ENOSPC", reason: "", suggestions: [] });

test.each([
  ["is read-only", 8, 1000, true],
  ["is full", 8, 0, false],
  ["takes one page", 8, 4, false],
])("if the temporary folder %s, %d pages wait for the target", async (_, count, free, fails) => {
  const length = memoryBytes + 1;
  using measure = spyOn(resources, "measureFreeBytes").mockReturnValue(free * length);
  using append = spyOn(Spool.prototype, "append");
  append.mockImplementation(() => {
    if (fails) throw noSpace;
    measure.mockReturnValue(0);
  });
  const { backup, context, fetchTo } = await open({
    fileBytes: length,
    queueBytesMax: 8 * length,
  });
  using _backup = backup;
  context.source.changes = async ({ from }, keep) => ({ to: from, pages: [keep(page(length, 1))] });
  await fetchTo(20);
  expect(backup.queuedBytes).toBe(count * length);
});

test.each([
  ["is small", 100 << 20, [null, noSpace, null], [0, 0, 0]],
  ["is large", 140 << 20, [new Error("no leader"), null], [1, 1]],
  ["proves too small", 140 << 20, [noSpace, null, null], [1, 0, 1]],
])(
  "changes give way to a full copy only as needed if the temporary folder %s",
  async (_, freeBytes, failures, expected) => {
    using files = countFiles();
    using _free = spyOn(resources, "measureFreeBytes").mockReturnValue(freeBytes);
    const { backup, state, target, context, fetchTo } = await open();
    using _backup = backup;
    context.source.changes = async ({ from }, keep) => ({
      to: from,
      pages: [keep(page(memoryBytes + 1, from))],
    });
    const filesDuringCopy = [];
    for (const failure of failures) {
      await fetchTo(state.revision + 1);
      expect(files.open()).toBe(1);
      context.source.copy = async () => {
        // Changes that leave the folder are written first, because they may not fit in memory.
        expect(backup.queuedBytes === 0).toBe(files.open() === 0);
        await fetchTo(state.revision + 1);
        filesDuringCopy.push(files.open());
        if (failure !== null) throw failure;
        return { revision: state.revision, [Symbol.dispose]() {} };
      };
      expect(
        await backup.writeFull(target).then(
          () => null,
          (error) => error,
        ),
      ).toBe(failure);
    }
    expect(filesDuringCopy).toEqual(expected);
  },
);

test.each([
  ["the write of the earlier changes", "changes", 8],
  ["the read of the keys", "keys", 0],
  ["the write of the copy", "full", 8],
])(
  "with a small temporary folder, the whole queue is available if a full copy hangs in %s",
  async (_, hangsIn, fileCount) => {
    using files = countFiles();
    using _free = spyOn(resources, "measureFreeBytes").mockReturnValue(100 << 20);
    const { backup, target, context, fetchTo } = await open();
    using _backup = backup;
    context.source.changes = async ({ from }, keep) => ({
      to: from,
      pages: [keep(page(fileBytes, from))],
    });
    await fetchTo(2);
    await new Promise((onHanging) => {
      const { write } = target;
      target.write = (name) => (name.endsWith(hangsIn) ? new Promise(onHanging) : write(name));
      context.source.copy = async () =>
        hangsIn === "keys" ? new Promise(onHanging) : { revision: 2, [Symbol.dispose]() {} };
      void backup.writeFull(target);
    });
    await fetchTo(20);
    expect([backup.queuedBytes, files.open()]).toEqual([64 << 20, fileCount]);
  },
);

test("changes that pile up behind a slow write are stored instead of moving into memory", async () => {
  using _free = spyOn(resources, "measureFreeBytes").mockReturnValue(100 << 20);
  const { backup, state, target, context, fetchTo } = await open();
  using _backup = backup;
  await fetchTo(2);
  const { write } = target;
  target.write = (name) => fetchTo(5).then(() => write(name));
  context.source.copy = async () => ({ revision: 5, [Symbol.dispose]() {} });
  await backup.writeFull(target);
  expect(state.files).toEqual(["2-2", "3-5", "5"]);
});
