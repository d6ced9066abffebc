/**
 * Tests `inspect` on damaged logs. It must report the same errors as a starting node, and still
 * print the readable part.
 */

import { describe, expect, test } from "bun:test";
import { mkdirSync, renameSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { OperatorError } from "../../../src/base/error.ts";
import { nodeId, term } from "../../../src/base/ids.ts";
import { readFailedError } from "../../../src/cli/commands/inspect/errors.ts";
import { SimDisk } from "../../../src/simulator/disk.ts";
import { recordLocation } from "../../../src/storage/copy-detection.ts";
import { DiskError } from "../../../src/storage/disk.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import {
  readChecksum,
  stateRecordBytes,
  writeChecksums,
  writeHardStateRecord,
} from "../../../src/storage/record.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { Folder, inspect, LogWriter, put, register, sampleLogWithTail } from "./inspect-support.ts";

/**
 * Opens the journal as a node does. Returns the error, or the offset at which the node truncated
 * the log.
 */
function startOn(disk: SimDisk): { error: string } | { truncatedAt: number | null } {
  try {
    const { recovered } = openJournal({
      restore: restoreStore,
      disk,
      node: nodeId(1),
      cluster: 0x4d2,
      create: { incarnation: 1, configuration: { voters: [], outgoing: [], learners: [] } },
      segmentBytesMax: 1 << 20,
    });
    return { truncatedAt: recovered.truncatedTail?.offset ?? null };
  } catch (error) {
    if (error instanceof OperatorError) return { error: error.details.message };
    throw error;
  }
}

const copyInto = (disk: SimDisk, folder: Folder): void => {
  for (const name of disk.list()) {
    writeFileSync(folder.file(name), disk.read(name, 0, disk.size(name)));
  }
};

/** Compares the result of --verify with that of a starting node. */
async function compareWithStart(
  disk: SimDisk,
  folder: Folder,
): Promise<"valid" | "truncated" | "invalid"> {
  copyInto(disk, folder);
  const { exit, stdout, stderr } = await inspect(folder, ["data/node1.log", "--verify", "--json"]);
  const answer = JSON.parse(stdout);
  const started = startOn(disk);
  if ("error" in started) {
    expect(exit).toBe(6);
    expect(answer.verdict).toBe("invalid");
    expect(JSON.parse(stderr).error.message).toBe(started.error);
    return "invalid";
  }
  expect(exit).toBe(0);
  expect(answer.verdict).toBe(started.truncatedAt === null ? "valid" : "unfinished");
  expect(answer.problem?.offset ?? null).toBe(started.truncatedAt);
  return started.truncatedAt === null ? "valid" : "truncated";
}

const simDisk = (log: LogWriter): SimDisk => {
  if (log.disk instanceof SimDisk) return log.disk;
  throw new Error("the log must be on a simulated disk");
};

describe("--verify reports the same result as a starting node", () => {
  test("for a log that is truncated at any offset [slow]", async () => {
    const disk = simDisk(sampleLogWithTail());
    const size = disk.size("node1.log");
    const outcomes = new Set<string>();
    for (let cut = 0; cut < size; cut += 7) {
      using folder = new Folder();
      const copy = disk.copy();
      copy.truncate("node1.log", size - cut);
      outcomes.add(await compareWithStart(copy, folder));
    }
    expect(outcomes).toEqual(new Set(["valid", "truncated", "invalid"]));
  });

  test("for any flipped bit [slow]", async () => {
    const disk = simDisk(sampleLogWithTail());
    const outcomes = new Set<string>();
    for (let bit = 3; bit < disk.size("node1.log") * 8; bit += 37) {
      using folder = new Folder();
      const copy = disk.copy();
      copy.flipBit("node1.log", bit);
      outcomes.add(await compareWithStart(copy, folder));
    }
    expect(outcomes).toEqual(new Set(["truncated", "invalid"]));
  });

  test("for damage in any segment", async () => {
    const log = new LogWriter(1, { segmentBytesMax: 4096 })
      .enterTerm(1)
      .write(["leader", register]);
    while (log.disk.list().length < 3) log.write([put("k", "v".repeat(700))]);
    for (const name of log.disk.list()) {
      using folder = new Folder();
      const copy = simDisk(log).copy();
      copy.flipBit(name, 1000);
      // The active file contains only one batch, so damage in it looks like an unfinished write
      // after a crash.
      const expected = name === "node1.log" ? "truncated" : "invalid";
      expect(await compareWithStart(copy, folder)).toBe(expected);
      using without = new Folder();
      const lost = simDisk(log).copy();
      if (name === "node1.log") continue;
      lost.remove(name);
      expect(await compareWithStart(lost, without)).toBe("invalid");
    }
  });

  test("after a crash between the last two steps of a segment rotation", async () => {
    const log = new LogWriter(1, { segmentBytesMax: 4096 })
      .enterTerm(1)
      .write(["leader", register]);
    while (log.disk.list().length < 3) log.write([put("k", "v".repeat(700))]);
    const copy = simDisk(log).copy();
    copy.rename("node1.log", "node1.log.new");
    using folder = new Folder();
    expect(await compareWithStart(copy, folder)).toBe("valid");
    const { stdout } = await inspect(folder, ["data/node1.log", "--summary", "--json"]);
    expect(JSON.parse(stdout).last.index).toBe(log.last);
  });

  test("for another node's file that was renamed to this node's file name", async () => {
    using folder = Folder.of(sampleLogWithTail(2));
    renameSync(folder.file("node2.log"), folder.file("node1.log"));
    const { exit, stderr } = await inspect(folder, ["data/node1.log", "--verify"]);
    expect(exit).toBe(6);
    expect(stderr).toContain("error[wrong-folder]");
    expect(stderr).toContain("it belongs to node 2, not to node 1");
  });

  test("for each of several files, and then prints the error for the first invalid one", async () => {
    const damaged = simDisk(sampleLogWithTail(2));
    damaged.flipBit("node2.log", 8 * 372);
    using folder = Folder.of(sampleLogWithTail(1), sampleLogWithTail(3));
    copyInto(damaged, folder);
    const names = ["data/node1.log", "data/node2.log", "data/node3.log"];
    const { exit, stdout, stderr } = await inspect(folder, [...names, "--verify"]);
    expect(exit).toBe(6);
    expect(stdout.split("\n").map((line) => line.split(" ")[0])).toEqual([
      "valid",
      "invalid",
      "valid",
      "",
    ]);
    expect(stderr).toContain("data/node2.log is damaged at byte 336");
  });

  test("for a log whose active file is missing (exit code 6)", async () => {
    const log = new LogWriter(1, { segmentBytesMax: 4096 })
      .enterTerm(1)
      .write(["leader", register]);
    while (log.disk.list().length < 2) log.write([put("k", "v".repeat(700))]);
    using folder = Folder.of(log);
    rmSync(folder.file("node1.log"));
    const { exit, stderr } = await inspect(folder, ["data/node1.log", "--verify"]);
    expect(exit).toBe(6);
    expect(stderr).toContain("data/node1.log is missing");
  });
});

describe("an unfinished write at the end", () => {
  const unfinished = (): Folder => {
    const folder = Folder.of(sampleLogWithTail());
    truncateSync(folder.file("node1.log"), 1200);
    return folder;
  };

  test("is reported after the records, and is not an error", async () => {
    using folder = unfinished();
    const { exit, stdout, stderr } = await inspect(folder, ["data/node1.log"]);
    expect(exit).toBe(0);
    expect(stdout).toEndWith("\n(unfinished (offset 1160) (bytes 40) (reason truncated))\n");
    expect(stderr).toContain("40 bytes from byte 1160");
    const json = await inspect(folder, ["data/node1.log", "--json"]);
    expect(JSON.parse(json.stdout.trimEnd().split("\n").at(-1)!)).toEqual({
      file: "data/node1.log",
      offset: 1160,
      length: 40,
      kind: "unfinished",
      index: null,
      term: null,
      command: null,
      reason: "truncated",
    });
  });

  test("is ignored by --at, --summary and --diff", async () => {
    using folder = unfinished();
    sampleLogWithTail(2).copyTo(folder.path);
    expect((await inspect(folder, ["data/node1.log", "--at", "8"])).exit).toBe(1);
    const { stdout } = await inspect(folder, ["data/node1.log", "--summary", "--json"]);
    expect(JSON.parse(stdout)).toMatchObject({ last: { index: 7 }, problem: { offset: 1160 } });
    const diff = await inspect(folder, ["data/node1.log", "--diff", "data/node2.log"]);
    expect(diff.exit).toBe(0);
    expect(diff.stdout).toContain("data/node2.log is longer: its last entry is 8");
  });
});

describe("a damaged log", () => {
  const damaged = (): Folder => {
    const disk = simDisk(sampleLogWithTail());
    disk.flipBit("node1.log", 8 * 932);
    const folder = new Folder();
    copyInto(disk, folder);
    return folder;
  };

  test("is printed up to the damage, followed by the error", async () => {
    using folder = damaged();
    const { exit, stdout, stderr } = await inspect(folder, ["data/node1.log"]);
    expect(exit).toBe(6);
    expect(stdout.trimEnd().split("\n").at(-1)).toStartWith("(entry (offset 880) (index 5)");
    expect(stderr).toContain("data/node1.log is damaged at byte 912");
    expect(stderr).toContain("the log up to entry 5 of term 2");
  });

  test("supports --at only for entries before the damage", async () => {
    using folder = damaged();
    expect((await inspect(folder, ["data/node1.log", "--at", "4"])).exit).toBe(0);
    expect((await inspect(folder, ["data/node1.log", "--at", "6"])).exit).toBe(6);
  });

  test("is printed up to the first impossible record", async () => {
    const disk = simDisk(sampleLogWithTail());
    const size = disk.size("node1.log");
    const last = 1160;
    const state = new Uint8Array(stateRecordBytes);
    writeHardStateRecord(state, 0, { term: term(1), votedFor: null });
    writeChecksums(state, readChecksum(disk.read("node1.log", last, 4), 0));
    const copy = disk.copy();
    copy.append("node1.log", state);
    using folder = new Folder();
    expect(await compareWithStart(copy, folder)).toBe("invalid");
    const { exit, stdout, stderr } = await inspect(folder, ["data/node1.log"]);
    expect(exit).toBe(6);
    expect(stderr).toContain(`data/node1.log is damaged at byte ${size}`);
    expect(stderr).toContain("the term decreases");
    expect(stdout.trimEnd().split("\n").at(-1)).toStartWith(`(entry (offset ${last}) (index 8)`);
  });

  test("has a summary of its readable part, with exit code 6", async () => {
    using folder = damaged();
    const { exit, stdout } = await inspect(folder, ["data/node1.log", "--summary", "--json"]);
    expect(exit).toBe(6);
    expect(JSON.parse(stdout)).toMatchObject({
      last: { index: 5 },
      problem: { kind: "damaged", offset: 912 },
    });
  });

  test("is never reported as equal to another log", async () => {
    using folder = damaged();
    sampleLogWithTail(2).copyTo(folder.path);
    const { exit } = await inspect(folder, ["data/node2.log", "--diff", "data/node1.log"]);
    expect(exit).toBe(6);
  });
});

describe("files that are not logs", () => {
  const problem = async (folder: Folder, ...words: string[]) => {
    const { exit, stdout, stderr } = await inspect(folder, [...words, "--json"]);
    expect(stdout).toBe("");
    const { error } = JSON.parse(stderr);
    expect(error.exitCode).toBe(exit);
    expect(error.suggestions.length).toBeGreaterThan(0);
    return error;
  };

  test("a missing file results in exit code 2 and suggests the existing log files", async () => {
    using folder = Folder.of(sampleLogWithTail());
    const error = await problem(folder, "data/node7.log");
    expect(error).toMatchObject({ code: "no-such-file", exitCode: 2 });
    expect(error.suggestions[0]).toBe("rusty-boat inspect data/node1.log");
    expect(await problem(folder, "data/none/node1.log")).toMatchObject({ exitCode: 2 });
  });

  test("a folder results in exit code 2 and suggests the log files in it", async () => {
    using folder = Folder.of(sampleLogWithTail(1), sampleLogWithTail(2));
    const error = await problem(folder, "data");
    expect(error).toMatchObject({ code: "is-a-folder", exitCode: 2 });
    expect(error.suggestions[0]).toBe("rusty-boat inspect data/node1.log data/node2.log");
    mkdirSync(folder.file("empty"));
    expect((await problem(folder, "data/empty")).code).toBe("is-a-folder");
  });

  test("an unrelated file results in exit code 6", async () => {
    using folder = new Folder();
    writeFileSync(folder.file("notes.txt"), "what a nice day it is in here, is it not");
    writeFileSync(folder.file("empty.log"), "");
    expect(await problem(folder, "data/notes.txt")).toMatchObject({
      code: "not-a-journal",
      exitCode: 6,
    });
    expect((await problem(folder, "data/empty.log")).reason).toBe("the file is empty");
  });

  test("an empty file that is named like a log is reported as a damaged log", async () => {
    using folder = new Folder();
    writeFileSync(folder.file("node1.log"), "");
    const { exit, stderr } = await inspect(folder, ["data/node1.log"]);
    expect(exit).toBe(6);
    expect(stderr).toContain("data/node1.log is damaged at byte 0");
  });

  posixTest("a device file results in exit code 2", async () => {
    using folder = new Folder();
    expect(await problem(folder, "/dev/null")).toMatchObject({ code: "not-a-file", exitCode: 2 });
  });

  test("for a saved truncated tail, the suggestion shows how to read it together with its log", async () => {
    using folder = Folder.of(sampleLogWithTail());
    writeFileSync(folder.file("node1.log.truncated-920"), "anything");
    const error = await problem(folder, "data/node1.log.truncated-920");
    expect(error.code).toBe("not-a-journal");
    expect(error.suggestions[0]).toStartWith(
      "head -c 920 data/node1.log | cat - data/node1.log.truncated-920",
    );
  });

  test("a file without read permission results in exit code 7", () => {
    const error = new DiskError({ code: "permission", operation: "read", file: "data/node1.log" });
    expect(readFailedError(error).details).toMatchObject({ code: "permission", exitCode: 7 });
  });

  test("a copy of a log can have any name", async () => {
    using folder = Folder.of(sampleLogWithTail());
    const original = await inspect(folder, ["data/node1.log"]);
    renameSync(folder.file("node1.log"), folder.file("copy"));
    expect((await inspect(folder, ["data/copy"])).stdout).toBe(original.stdout);
    expect((await inspect(folder, ["data/copy", "--verify"])).exit).toBe(0);
  });
});

describe("invalid arguments", () => {
  const refused = async (...words: string[]): Promise<string> => {
    using folder = Folder.of(sampleLogWithTail(1), sampleLogWithTail(2));
    const { exit, stderr } = await inspect(folder, ["data/node1.log", ...words]);
    expect(exit).toBe(2);
    return stderr;
  };

  test("flags that select different outputs cannot be combined", async () => {
    const conflict = (a: string, b: string): string => `${a} and ${b} cannot be used together`;
    expect(await refused("--verify", "--summary")).toContain(conflict("--verify", "--summary"));
    expect(await refused("--at", "3", "--diff", "data/node2.log")).toContain(
      conflict("--at", "--diff"),
    );
    expect(await refused("--summary", "--key", "k")).toContain(conflict("--summary", "--key"));
    expect(await refused("--at", "3", "--follow")).toContain(conflict("--at", "--follow"));
  });

  test("invalid flag values are rejected with a hint", async () => {
    expect(await refused("--from", "0")).toContain("a whole number from 1 to");
    expect(await refused("--from", "5", "--to", "4")).toContain("not less than --from 5");
    expect(await refused("--kind", "ptu")).toContain("fix  --kind put");
    expect(await refused("--key", '#x"0"')).toContain("bytes like");
    expect(await refused("--form", "3")).toContain("--from");
  });

  test("flags that apply to a single log reject a second file", async () => {
    expect(await refused("data/node2.log", "--at", "3")).toContain("unexpected-argument");
    expect(await refused("data/node2.log", "--follow")).toContain("unexpected-argument");
  });

  test("omitting the file is an error", async () => {
    using folder = new Folder();
    const { exit, stderr } = await inspect(folder, []);
    expect(exit).toBe(2);
    expect(stderr).toContain("needs FILE");
  });
});

test.each(["zeros", "nothing"])(
  "--verify detects a lost log tail that leaves %s behind",
  async (leaves) => {
    const { disk } = sampleLogWithTail();
    const bytes = disk.size("node1.log");
    const verify = async () => {
      using folder = new Folder();
      copyInto(disk, folder);
      const { exit, stderr } = await inspect(folder, ["data/node1.log", "--verify", "--json"]);
      return exit === 0 ? "valid" : JSON.parse(stderr).error.code;
    };
    recordLocation(disk, nodeId(1), { segment: 1, bytes });
    disk.extend("node1.log", 8192);
    expect(await verify()).toBe("valid");
    const lastBatch = Buffer.from(disk.read("node1.log", 0, bytes)).lastIndexOf("MARK") - 8;
    disk.loseEnd("node1.log", lastBatch, leaves);
    expect(await verify()).toBe("journal-rolled-back");
  },
);
