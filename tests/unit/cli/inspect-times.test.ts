/** Tests how `inspect` shows the wall-clock time of entries. */
import { expect, test } from "bun:test";
import { toBinaryString } from "../../../src/base/bytes.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { Folder, inspect, jsonOf, LogWriter, put, register } from "./inspect-support.ts";

const time = (text: string) => {
  const command = encodeCommand({ kind: "time", unixMs: Date.parse(text), doubtMs: 0 });
  return { kind: "raw", bytes: toBinaryString(command) } as const;
};

const timesOf = async (folder: Folder, ...words: string[]) =>
  (await jsonOf(folder, "data/node1.log", ...words)).map(({ at }) => at ?? null);

test("entries show a wall-clock time once their term has a time command", async () => {
  const log = new LogWriter()
    .enterTerm(1)
    .write(["leader", time("2030-01-01T10:00:00Z"), register, put("k", "1")])
    .enterTerm(2)
    .write(["leader", time("2030-01-02T10:00:00Z"), put("k", "2")]);
  using folder = Folder.of(log);
  const [first, second] = ["2030-01-01T10:00:00.002Z", "2030-01-02T10:00:00.001Z"];
  expect(await timesOf(folder, "--kind", "noop,put")).toEqual([null, first, null, second]);
  expect((await inspect(folder, ["data/node1.log"])).stdout).toContain(`(at "${second}") (request`);
});

test("the wall-clock time comes from the snapshot if the time command has been compacted", async () => {
  const log = new LogWriter(1, { segmentBytesMax: 4096 })
    .enterTerm(1)
    .write(["leader", "level-3", time("2030-01-01T10:00:00Z"), register]);
  for (let at = 0; at < 20; at++) log.write([put("old", "x".repeat(500))]);
  using folder = Folder.of(
    log
      .advanceCommit()
      .snapshot()
      .write([put("k", "1")]),
  );
  expect(await timesOf(folder, "--kind", "time")).toEqual([]);
  expect(await timesOf(folder, "--key", "k")).toEqual(["2030-01-01T10:00:00.022Z"]);
});
