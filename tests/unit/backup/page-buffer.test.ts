/** Tests that unwritten changes wait in temporary files, and that these files are closed again. */
import { expect, spyOn, test } from "bun:test";
import * as fs from "node:fs";
import { PageBuffer, pageBufferLimits } from "../../../src/backup/writing/page-buffer.ts";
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
