/**
 * Tests `open` on a folder written by an earlier release's embedded node, and the commands that
 * error messages suggest.
 */

import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { withDataFlag } from "../../../src/base/data-flag.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { findServingProcess } from "../../../src/embedded/sharing/greeting.ts";
import { acceptCopiedData, type LogEntry, open } from "../../../src/embedded.ts";
import { latestLevel, previousReleaseLevel } from "../../../src/machine/feature-level.ts";
import { cachesPrefix } from "../../../src/operations/cache-keys.ts";
import { type Recording, recordings } from "../../support/harness/application-data.ts";
import { unpackFolder } from "../../support/harness/compressed-folder.ts";
import { eventually } from "../../support/harness/real-cluster.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { Folder, LogWriter, put, register } from "../cli/inspect-support.ts";

const base = mkdtempSync(join(tmpdir(), "rusty-boat-level-"));
afterAll(() => rmSync(base, { recursive: true }));

/** Returns options for `open` that collect its warnings about the feature level. */
function optionsFor(data: string) {
  const warnings: string[] = [];
  const log = ({ level, message }: LogEntry): void => {
    if (level === "warn" && message.includes("feature level")) warnings.push(message);
  };
  return { options: { data, log, shared: true, timeoutMs: 60_000 }, warnings };
}

async function oldFolder(name: string, recording: Recording) {
  const data = join(base, name);
  unpackFolder({ from: join(recording.folder, "embedded"), to: data });
  await acceptCopiedData({ data });
  const raised = `raised the feature level of ${data} from ${recording.level} to ${latestLevel}: earlier releases can no longer open it`;
  return { ...optionsFor(data), raised };
}

const levelOf = async (boat) => (await boat.host().readSpace(60_000)).level;

const older = recordings.filter(({ level }) => level < latestLevel);

test.each(older)(
  "a folder at level $level is upgraded once, before `open` returns to any caller [slow]",
  async (recording) => {
    const { options, warnings, raised } = await oldFolder(`level-${recording.level}`, recording);
    const start = async (): Promise<void> => {
      await using boat = await open(options);
      expect(await boat.now()).toBeGreaterThan(0);
    };
    await Promise.all([start(), start()]);
    await start();
    expect(warnings).toEqual([raised]);
  },
);

test("the level stays at 8 while the caches' prefix holds keys [slow]", async () => {
  const key = `${cachesPrefix}mine`;
  const members = { voters: [nodeId(1)], outgoing: [], learners: [] };
  const journal = new LogWriter(1, { members }).enterTerm(1, 1);
  using folder = Folder.of(
    journal.write(["leader", "level-3", register, put(key, "kept")]).advanceCommit(),
  );
  await acceptCopiedData({ data: folder.path });
  const { options, warnings } = optionsFor(folder.path);
  {
    await using boat = await open(options);
    expect(warnings).toEqual([
      expect.stringContaining(
        `stays below feature level 9, so newer calls fail with level-too-low: it has keys under "${cachesPrefix}"`,
      ),
    ]);
    expect([await levelOf(boat), (await boat.get(key))?.text()]).toEqual([8, "kept"]);
    await boat.delete(key);
  }
  await using boat = await open(options);
  expect(await levelOf(boat)).toBe(latestLevel);
});

posixTest(
  "the level is not raised while a client from an earlier release is connected [slow]",
  async () => {
    const { options, warnings, raised } = await oldFolder("beside", recordings[0]!);
    const opening = open(options);
    const guest = await eventually("the folder has a holder", async () => {
      const place = { folder: options.data, node: nodeId(1) };
      const holder = await findServingProcess(place, AbortSignal.timeout(60_000));
      return holder.kind === "serving" ? holder.frames : null;
    });
    guest.sendMessage({ supportedLevel: previousReleaseLevel });
    await using boat = await opening;
    expect(warnings).toEqual([
      expect.stringContaining("a process running an earlier release is using it"),
    ]);
    expect(await levelOf(boat)).toBeLessThanOrEqual(previousReleaseLevel);
    guest.close();
    await eventually("the level is raised", () => warnings.includes(raised) || null);
    expect(await levelOf(boat)).toBe(latestLevel);
  },
);

test.each([
  ["`cluster doctor` says", "/a", "`rusty-boat cluster doctor --data /a` says"],
  ["`rusty-boat client du`", "/a b/c'd", "`rusty-boat client du --data '/a b/c'\\''d'`"],
  ["`cluster status`", "C:\\a b", '`rusty-boat cluster status --data "C:\\a b"`'],
  ["`cluster upgrade --nodes a:1`", "/a", "`cluster upgrade --nodes a:1`"],
  ["`rusty-boat node` and `open`", "/a", "`rusty-boat node` and `open`"],
])("the advice %s is adapted to the folder %s as %s", (text, folder, expected) => {
  expect(withDataFlag(text, folder)).toBe(expected);
});
