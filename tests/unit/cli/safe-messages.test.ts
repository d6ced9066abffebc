/**
 * Tests that messages never reveal a secret key, and that user-supplied text cannot send control
 * sequences to a terminal.
 */
import { describe, expect, spyOn, test } from "bun:test";
import { formatBytes } from "../../../src/base/byte-size.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { noColors, toPrintable } from "../../../src/cli/output/output.ts";
import { Client } from "../../../src/connection/client.ts";
import { sampleLine } from "../../../src/diagnostics/metrics.ts";
import { connect } from "../../../src/index.ts";
import { warn } from "../../../src/library/warnings.ts";
import { createLogger } from "../../../src/node/logger.ts";
import { useBench } from "../library/recipe-support.ts";
import { client } from "./client-support.ts";
import { runArgv } from "./support.ts";

const digits = "0123456789abcdef".repeat(4);
const id = "a".repeat(32);

describe.each([
  ["a secret", `peer:${digits}`],
  ["two role keys", `client:${digits}\nclient:${digits}`],
  ["a named key", `named:app:${id}:${digits}`],
  ["a child key", `child:app:${id}:00ff00ff:${digits}`],
  ["a key without its last digit", `operator:${digits.slice(0, -1)}`],
])("%s passed in the wrong place", (_, key) => {
  const part = digits.slice(0, 16);

  test.each([
    "client get k --secret-file KEY",
    "client get k --secret-file KEY --json",
    "client get k --nodes KEY",
    "client get k KEY",
    "client KEY",
    "client get k --timeout KEY --sexpr",
    "client put k --file KEY",
    "cluster client-secret --secret-file KEY",
    "cluster key revoke KEY",
    "inspect KEY",
  ])("is not echoed by %s", async (line) => {
    const words = line.split(" ").map((word) => (word === "KEY" ? key : word));
    const { exit, stdout, stderr } = await runArgv(rootCommand, words);
    expect(exit).not.toBe(0);
    expect(stdout + stderr).not.toContain(part);
  });

  test("is not echoed by the library, even in an error's cause", async () => {
    for (const options of [{ nodes: "127.0.0.1:1", secretFile: key }, { nodes: key }]) {
      const error = await connect(options).catch((thrown) => thrown);
      expect(error.name).toBe("BoatError");
      expect(Bun.inspect(error, { depth: 9 })).not.toContain(part);
    }
  });
});

test("the error says that a key was passed instead of a file name, even if only the key's digits were passed", async () => {
  const { stderr } = await runArgv(rootCommand, ["client", "get", "k", "--secret-file", digits]);
  expect(stderr).toContain("a key was passed instead of a file name");
  expect(stderr).not.toContain(digits);
});

test("a certificate's private key is not echoed", async () => {
  const pem = "-----BEGIN EC PRIVATE KEY-----\nMHcCAQEE\n-----END EC PRIVATE KEY-----";
  const { stderr } = await runArgv(rootCommand, ["cluster", "gateway", "--http-key", pem]);
  expect(stderr).toContain("error[");
  expect(stderr).not.toContain("MHcCAQEE");
});

/**
 * A string full of control sequences. The first one looks like one of the CLI's own color codes.
 */
const hostile = "x\x1b[31m\x1b]0;title\x07\r\x9b2J\x7f\u202ey";
const hasControl = (text) => /[^\P{Cc}\n]|\u202e/u.test(text);

describe("user-supplied text", () => {
  const t = useBench();

  test("is escaped by every command, in every format", async () => {
    const { boat, cluster: simulated } = t;
    const lease = await boat.lease({ ttlMs: 60_000 });
    await boat.put(hostile, hostile, { lease });
    await boat.put(`${hostile}/below`, { [hostile]: hostile });
    await boat.lock(hostile);
    await new Promise((elected) => {
      boat.elect(hostile, hostile, () => new Promise(elected)).catch(() => {});
    });
    const queue = boat.queue(hostile);
    await queue.add(hostile, { id: hostile });
    await queue.repeat(hostile, hostile, { everyMs: 3_600_000 });
    await queue.work(() => Promise.reject(new Error(hostile)), { attempts: 1, onError: () => {} });
    await simulated.advance(1500);
    const open = spyOn(Client, "open");
    await simulated.connect();
    const cluster = await open.mock.results[0].value;
    open.mockRestore();
    const lines = [
      ...["get X", "get X --revision", "ls --values", "history X", "du", "export", "lease ls"],
      ...["lock X --show", "elect X --show", "cas X X! X", "incr X", "get X!", "X"],
      ...["queue ls", "queue show X", "queue show X X", "queue failed X", "queue jobs X failed"],
      ...["queue schedules X", "queue failed X!", "queue pause X", "queue resume X"],
    ];
    for (const format of ["--no-color", "--color", "--json", "--sexpr"]) {
      for (const line of lines) {
        const words = line.split(" ").map((word) => word.replace("X", hostile));
        let result = null;
        void client([...words, format], { cluster, stdout: "terminal" }).then((one) => {
          result = one;
        });
        while (result === null) await simulated.advance(5);
        const printed = result.stdout + result.stderr;
        const name = `${line} ${format}`;
        expect(printed, name).not.toContain(line === "X" ? "bug" : "error[unknown-");
        if (format === "--color") expect(printed, name).not.toContain("x\x1b[31m");
        else expect(hasControl(printed), name).toBe(false);
        if (name === "get X --json") expect(JSON.parse(printed).value).toBe(hostile);
      }
    }
  });

  test("is escaped in the library's errors and warnings, in the log and in metrics", async () => {
    const error = await t.boat.put(hostile, "1", { ifRevision: 7 }).catch((thrown) => thrown);
    using warning = spyOn(process, "emitWarning").mockImplementation(() => {});
    warn("code", hostile, hostile);
    using write = spyOn(process.stderr, "write").mockImplementation(() => true);
    createLogger("info").warn(`${hostile} peer:${digits}`);
    const [[text, { detail }]] = warning.mock.calls;
    const logged = write.mock.calls[0][0];
    const metric = sampleLine("jobs", { queue: hostile }, 1);
    for (const one of [error.message, text, detail, logged, metric, toPrintable(hostile, noColors)])
      expect([hasControl(one), one.includes("x1b]0;title")], one).toEqual([false, true]);
    expect(logged).toContain("peer:<hidden>");
  });
});

test("a size of one byte is formatted in the singular", () => {
  expect([0, 1, 2].map(formatBytes)).toEqual(["0 bytes", "1 byte", "2 bytes"]);
});
