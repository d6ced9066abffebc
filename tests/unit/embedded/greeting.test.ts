/**
 * Tests how a process finds the owner of a folder, and which errors it reports if it cannot use the
 * folder.
 */
import { afterEach, expect, test } from "bun:test";
import { explainHeld, FolderHeldError } from "../../../src/embedded/lock.ts";
import { findServingProcess } from "../../../src/embedded/sharing/greeting.ts";
import { ownIdentity } from "../../../src/platform/process-identity.ts";
import { restoreStubs } from "../../support/harness/stubs.ts";
import { challenge, closes, folder, place, says, silent } from "./fake-folder.ts";

afterEach(restoreStubs);

const badHellos = [`../${challenge}`, `${challenge}/`, "a"].map((challenge) => says({ challenge }));

test.each([
  ["is missing", ["free"], "free", 0, ""],
  ["has no socket", ["no-socket"], "unshared", 0, ""],
  ["is busy twice", ["busy", "busy"], "serving", 200, "open"],
  ["stays busy", Array(9).fill("busy"), "free", 300, ""],
  ["is suspended", [closes, closes, silent], "free", 250, "closed closed closed"],
  ["closes two connections", [closes, closes], "serving", 0, "closed closed open"],
  ["sends no valid hello", badHellos, "unshared", 0, "closed closed closed"],
  ["denies access", [new Error("EACCES")], "permission", 0, ""],
])("the search for a folder's owner handles a process that %s", async (_, answers, ...expected) => {
  const { time, states } = folder(answers);
  const found = await time.finish(findServingProcess(place, AbortSignal.timeout(250)));
  expect([found.kind ?? found.details.code, time.now(), states()]).toEqual(expected);
});

const share = "pass `shared: true` to `open`, so that all callers share the folder's node";
const ofOther = (pid) => [`another process (${pid}) has it open`, share, "stop that process"];

test.each([
  ["the executable", "no-socket", ["held", "wait"]],
  ["a suspended process", silent, ["held", share]],
  ["another process", says({ pid: 0, identity: ownIdentity() }), ofOther(0)],
  ["another container", says({ pid: process.pid, identity: "other" }), ofOther(process.pid)],
  [
    "this process",
    null,
    [
      expect.stringContaining("opened it, which"),
      share,
      "dispose of the first client before opening it again",
    ],
  ],
])(
  "if %s holds the folder, the error gives the reason and suggests what to do",
  async (_, answer, expected) => {
    const { time, states } = folder([answer]);
    const error = new FolderHeldError({ message: "m", reason: "held", suggestions: ["wait"] });
    const { details } = await time.finish(explainHeld(error, place));
    expect([details.reason, ...details.suggestions]).toEqual(expected);
    expect(states()).not.toContain("open");
  },
);
