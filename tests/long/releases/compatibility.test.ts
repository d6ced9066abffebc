/**
 * Checks that scripts written for the last release keep working (docs/reference/compatibility.md).
 *
 * The command lines in tests/support/harness/command-lines.ts run with the current executable, and
 * their results are compared with those recorded from the release. public-surface.txt lists the
 * public names. After adding or removing a command, flag, field, route, metric or export, update it:
 *
 *     UPDATE_SURFACE=1 bun test tests/long/releases/compatibility.test.ts
 *
 * A field is listed only if one of the command lines prints it, so add a command line for each new
 * command.
 */
import { beforeAll, describe, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { buildLibrary } from "../../../scripts/shared/programs.ts";
import { methodsByGrpcPath, methodsByJsonPath } from "../../../src/gateway/etcd/services.ts";
import { neededRoles } from "../../../src/gateway/server.ts";
import { findBreaks } from "../../support/differential/accepted.ts";
import { type LineResult, runCommandLines } from "../../support/harness/command-lines.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  listHelp,
  listMetrics,
  listPackage,
  listResults,
} from "../../support/harness/public-surface.ts";
import { buildExecutable, executable } from "../../support/harness/real-cluster.ts";
import {
  type ResultShape,
  recordedShapes,
  shapeOf,
  surfacePath,
  unexpectedResults,
} from "../../support/harness/result-shapes.ts";

const root = join(import.meta.dir, "../../..");
const basePort = await freePorts();
const listingPath = join(import.meta.dir, "public-surface.txt");
const readLines = (path: string) => new Set(readFileSync(path, "utf8").trimEnd().split("\n"));

let results: readonly LineResult[];
let metrics = "";

beforeAll(async () => {
  await buildExecutable();
  results = await runCommandLines({
    program: executable,
    basePort,
    whileRunning: async () => {
      metrics = await (await fetch(`http://127.0.0.1:${basePort - 1}/metrics`)).text();
    },
  });
});

test("every command line produces the expected exit code and output", () => {
  expect(unexpectedResults(results)).toEqual([]);
});

/** Returns the old fields that are missing or whose type has changed. */
const changedFields = (old: ResultShape, current: ResultShape): readonly string[] =>
  Object.entries(old.fields).flatMap(([path, types]) => {
    const found = current.fields[path];
    const isKept = types.every((type) => (type === "null" ? found : found?.includes(type)));
    return isKept ? [] : [path];
  });

function describeChanges(old: ResultShape, current: ResultShape | undefined): readonly string[] {
  if (current === undefined) return ["is not run"];
  const missing = old.sexprFields.filter((name) => !current.sexprFields.includes(name));
  return [
    ...changedFields(old, current).map((path) => `lacks the JSON field ${path}`),
    ...missing.map((name) => `lacks the s-expression field ${name}`),
    ...(old.errorCodes === current.errorCodes ? [] : [`fails with "${current.errorCodes}"`]),
  ];
}

test("the last release's command lines print the same fields and fail with the same codes", () => {
  const shapesByLine = Map.groupBy(results.map(shapeOf), ({ line }) => line);
  const differences = recordedShapes().flatMap((old) =>
    describeChanges(old, shapesByLine.get(old.line)?.shift()).map(
      (change) => `command "${old.line}" ${change}`,
    ),
  );
  expect(findBreaks(differences)).toEqual([]);
});

describe("the public surface listing", () => {
  let surface: ReadonlySet<string>;

  beforeAll(async () => {
    await buildLibrary();
    const commandLines = await listHelp(executable);
    const commands = commandLines.flatMap((line) => /^command (.*)/.exec(line)?.[1] ?? []);
    surface = new Set([
      ...commandLines,
      ...listResults(results, commands),
      ...listMetrics(metrics),
      ...neededRoles.keys().map((route) => `route ${route}`),
      ...methodsByJsonPath.keys().map((path) => `route POST ${path}`),
      ...methodsByGrpcPath.keys().map((path) => `grpc ${path}`),
      ...(await listPackage(join(root, "dist/library"))),
    ]);
    // A failed command would leave its fields out of the listing.
    if (process.env["UPDATE_SURFACE"] === "1" && unexpectedResults(results).length === 0)
      writeFileSync(listingPath, `${[...surface].sort().join("\n")}\n`);
  });

  test("is current (see the header of this file for how to update it)", () => {
    expect([...surface.symmetricDifference(readLines(listingPath))]).toEqual([]);
  });

  test("still has every name of the last release", () => {
    const released = readLines(surfacePath);
    expect(released.size).toBeGreaterThan(1000);
    const differences = [...released.difference(surface)].map((line) => `removed ${line}`);
    expect(findBreaks(differences)).toEqual([]);
  });
});
