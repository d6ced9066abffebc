/**
 * Tests how long an embedded node waits for processes of earlier releases before it raises its
 * feature level.
 */
import { afterEach, expect, test } from "bun:test";
import { raiseLevel } from "../../../src/embedded/raise-level.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { restoreStubs, stubTime } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const stays = `/d stays below feature level ${latestLevel}, so it lacks the features and fixes of that level`;
const heldBack = `${stays}: a process running an earlier release is using it. The level will be raised after that process exits`;
const raised = `raised the feature level of /d from 2 to ${latestLevel}: earlier releases can no longer open it`;
const refused = `${stays}. To raise it, run \`rusty-boat cluster upgrade\` while the application is running`;

test.each([
  ["current", 0, "raised", [`1500 ${raised}`]],
  ["current", 0, "timed-out", [`1500 ${refused}`]],
  ["unknown", 1990, "raised", [`2000 ${raised}`]],
  ["unknown", 4700, "raised", [`4000 ${heldBack}`, `5000 ${raised}`]],
  ["earlier", 700, "raised", [`0 ${heldBack}`, `1000 ${raised}`]],
])(
  "the level is raised only after a client whose release is %s leaves at %d ms, and only if the node agrees (%s)",
  async (releases, ms, outcome, expected) => {
    const time = stubTime();
    const guests = { releases };
    setTimeout(() => Object.assign(guests, { releases: "current" }), ms);
    const lines = [];
    const log = { warn: (line) => lines.push(`${time.now()} ${line}`) };
    const node = { raiseLevel: async () => outcome };
    await time.finish(raiseLevel({ node, guests, log, folder: "/d", level: 2 }));
    expect(lines).toEqual(expected.slice(0, 1));
    await time.advance(2000);
    expect(lines).toEqual(expected);
  },
);
