/** Tests that `ls --json` and `inspect` do not keep a store's values in memory. */
import { expect, spyOn, test } from "bun:test";
import { Spool, spoolBufferBytes, TemporaryFileError } from "../../../src/backup/spool.ts";
import { formatSexp } from "../../../src/base/sexpr.ts";
import { FileValues } from "../../../src/cli/commands/inspect/file-values.ts";
import { openLogs } from "../../../src/cli/commands/inspect/log-files.ts";
import {
  finalEntries,
  scanLog,
  startReplay,
} from "../../../src/cli/commands/inspect/log-reader.ts";
import { jsonToSexp } from "../../../src/cli/output/format-values.ts";
import { client, FakeCluster } from "./client-support.ts";
import { cas, Folder, jsonOf, LogWriter, put, register, smallSegments } from "./inspect-support.ts";

test("all pages of a list are printed as a single object", async () => {
  const cluster = new FakeCluster();
  const prefix = '(items"items":[';
  for (let at = 0; at < 2100; at++) cluster.write(`${prefix}${at}`, "v");
  const list = JSON.parse((await client(["ls", prefix, "--json"], { cluster })).stdout);
  expect([list.prefix, list.items.length, list.more]).toEqual([prefix, 2100, false]);
  const { stdout } = await client(["ls", prefix, "--sexpr"], { cluster });
  expect(stdout).toBe(`${formatSexp(jsonToSexp(list))}\n`);
});

function largeCluster(): FakeCluster {
  const cluster = new FakeCluster();
  const value = "v".repeat(1 << 20);
  for (let at = 0; at < spoolBufferBytes / value.length + 3; at++) cluster.write(`k${at}`, value);
  return cluster;
}

test("a long list is printed exactly once and in full, even if its last page fails on the first attempt", async () => {
  const cluster = largeCluster();
  const submit = cluster.submit.bind(cluster);
  let failures = 0;
  cluster.submit = (request, done) => {
    if (request.operation.kind === "list" && request.operation.after === "k5" && failures++ === 0) {
      cluster.write("k0", "later");
      cluster.store.keys.compact(cluster.store.keys.revision);
    }
    submit(request, done);
  };
  const { items } = JSON.parse((await client(["ls", "--values", "--json"], { cluster })).stdout);
  expect([items.length, items[0].value, failures]).toEqual([7, "later", 2]);
});

test("if no temporary file is available, a long list is printed page by page", async () => {
  const { append } = Spool.prototype;
  using _ = spyOn(Spool.prototype, "append").mockImplementation(function (this: Spool, bytes) {
    if (this.bytes > 0) throw Object.create(TemporaryFileError.prototype);
    append.call(this, bytes);
  });
  const { stdout } = await client(["ls", "--values", "--json"], { cluster: largeCluster() });
  expect(JSON.parse(stdout).items).toHaveLength(7);
});

test.each(["log", "snapshot"])(
  "inspect leaves values in the %s file and reads them on demand",
  async (kind) => {
    const textOf = (at: number): string => `${at}`.padEnd(10_000, "-");
    const log = new LogWriter(1, smallSegments).enterTerm(1).write([register]);
    for (let at = 0; at < 50; at++) log.write([put(`k${at}`, textOf(at))]).commit = log.last;
    log.write(["leader"]);
    if (kind === "snapshot") log.snapshot();
    log.write([cas("k7", textOf(7), textOf(70)), cas("k8", textOf(9), "wrong")]);
    using folder = Folder.of(log);
    const [{ keys }] = await jsonOf(folder, "data/node1.log", "--at", `${log.last}`);
    expect(Object.fromEntries(keys.map(({ key, value }: never) => [key, value]))).toEqual(
      Object.fromEntries(
        Array.from({ length: 50 }, (_, at) => [`k${at}`, textOf(at === 7 ? 70 : at)]),
      ),
    );

    using add = spyOn(FileValues.prototype, "add");
    const [files] = openLogs([folder.file("node1.log")], "log");
    const scan = scanLog(files!);
    expect(scan.indexBefore > 0).toBe(kind === "snapshot");
    const replay = startReplay(scan)!;
    for (const { entry, record } of finalEntries(scan)) replay.apply(entry, record);
    expect(replay.store.keys.allocatedBytes).toBeLessThan((50 * 10_000) / 2);
    // Every value was located in a file, so nothing was copied into memory.
    const values = add.mock.contexts[0] as FileValues;
    expect(values.copiedBytes).toBe(0);
    files!.close();
  },
);
