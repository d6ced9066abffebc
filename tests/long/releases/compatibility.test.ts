/**
 * Checks that programs written for released commits keep working (docs/reference/compatibility.md).
 *
 * The command lines in tests/support/harness/command-lines.ts run with the current executable, and
 * their results are compared with those recorded from recent releases. A soak run executes each
 * released executable instead. tests/long/releases/public-surface.txt lists the public surface, and
 * no line may ever be removed from it.
 *
 * After adding a command, flag, field, route, metric or export, add its lines to the listing:
 *
 *     UPDATE_SURFACE=1 bun test tests/long/releases/compatibility.test.ts
 *
 * The update only adds lines, so resolve a merge conflict in the listing by keeping the lines from
 * both sides. A field is listed only if one of the command lines prints it, so add a command line
 * for each new command.
 */
import { beforeAll, describe, expect, test } from "bun:test";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { buildLibrary } from "../../../scripts/shared/programs.ts";
import {
  buildRelease,
  hasRelease,
  type ReleaseName,
  releaseNames,
} from "../../../scripts/shared/releases.ts";
import { aliasTable } from "../../../src/cli/aliases/table.ts";
import { methodsByGrpcPath, methodsByJsonPath } from "../../../src/gateway/etcd/services.ts";
import { neededRoles } from "../../../src/gateway/server.ts";
import { hasLine, type LineResult, runCommandLines } from "../../support/harness/command-lines.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  listHelp,
  listMetrics,
  listPackage,
  listResults,
} from "../../support/harness/public-surface.ts";
import { buildExecutable, executable, isSoak } from "../../support/harness/real-cluster.ts";
import {
  type ResultShape,
  recordedShapes,
  shapeOf,
  shapesPath,
  surfacePath,
  unexpectedResults,
} from "../../support/harness/result-shapes.ts";
import { lacksRelease } from "../../support/harness/skip.ts";

const root = join(import.meta.dir, "../../..");
const basePort = await freePorts();
const listingPath = join(import.meta.dir, "public-surface.txt");
const readListing = () => readFileSync(listingPath, "utf8").split("\n").filter(Boolean);
const document = readFileSync(join(root, "docs/reference/old-releases.md"), "utf8");

const isUpdate = process.env["UPDATE_SURFACE"] === "1";
/**
 * The releases to compare with. Outside a soak run, only those with recorded results are needed,
 * because the first of them passed this comparison against the earlier ones. Updating the listing
 * needs no release.
 */
const releases = isUpdate
  ? []
  : releaseNames.filter((name) => isSoak || existsSync(shapesPath(name)));
const released = new Map<ReleaseName, Promise<readonly LineResult[]>>();
let results: readonly LineResult[];
let metrics = "";
/** A soak run executes the command lines of every release, one after another. */
const setupTimeoutMs = 600_000 + (isSoak ? 180_000 * releases.length : 0);

beforeAll(async () => {
  await buildExecutable();
  for (const release of isSoak ? releases.filter(hasRelease) : []) {
    const { executable: program } = await buildRelease(release);
    const running = runCommandLines({ program, release, basePort: await freePorts() });
    released.set(release, running);
    // Run one cluster at a time, because a node that waits for the CPU is reported as silent. If
    // the run fails, that release's tests report it.
    await running.catch(() => undefined);
  }
  results = await runCommandLines({
    ...{ program: executable, release: null, basePort },
    whileRunning: async () => {
      metrics = await (await fetch(`http://127.0.0.1:${basePort - 1}/metrics`)).text();
    },
  });
}, setupTimeoutMs);

test("every command line produces the expected exit code and output", () => {
  expect(unexpectedResults(results)).toEqual([]);
});

/**
 * Returns the fields that c388a25 printed with a different type, or that cannot be derived.
 * docs/reference/old-releases.md must mention each of them.
 */
const lostFieldsOf = (release: ReleaseName): readonly string[] =>
  release === "c388a25" ? ["condition"] : [];

/** Returns the old fields that are missing or whose type has changed. */
const changedFields = (old: ResultShape, current: ResultShape): readonly string[] =>
  Object.entries(old.fields).flatMap(([path, types]) => {
    const found = current.fields[path];
    const isKept = types.every((type) => (type === "null" ? found : found?.includes(type)));
    return isKept ? [] : [path];
  });

for (const release of releases)
  describe(`the command lines of ${release}`, () => {
    const withRelease = (name: string, run: () => Promise<void>) =>
      test.skipIf(isSoak && lacksRelease(release))(name, run);

    /**
     * Returns each command line's results from the released executable and from the current one.
     */
    async function pairs(): Promise<
      readonly (readonly [old: ResultShape, current: ResultShape])[]
    > {
      const current = results.filter((line) => hasLine(release, line)).map(shapeOf);
      const old = (await released.get(release))?.map(shapeOf) ?? recordedShapes(release);
      expect(current.map(({ line }) => line)).toEqual(old.map(({ line }) => line));
      return old.map((shape, at) => [shape, current[at]!]);
    }

    if (isSoak)
      withRelease("work with that release", async () => {
        expect(unexpectedResults(await released.get(release)!)).toEqual([]);
      });

    withRelease("print every JSON field that the release printed, with the same type", async () => {
      const isLost = (path: string) =>
        lostFieldsOf(release).some((name) => path.endsWith(`.${name}`));
      const changed = (await pairs()).flatMap(([old, current]) =>
        changedFields(old, current).flatMap((path) => (isLost(path) ? [] : `${old.line}: ${path}`)),
      );
      expect(changed).toEqual([]);
      for (const name of lostFieldsOf(release)) expect(document).toContain(`\`${name}\``);
    });

    withRelease("print every s-expression field that the release printed", async () => {
      const missing = (await pairs()).flatMap(([old, current]) =>
        old.sexprFields
          .filter((name) => !current.sexprFields.includes(name))
          .map((name) => `${old.line}: ${name}`),
      );
      // c388a25 printed a list `(node …)` for each node.
      expect(missing).toEqual(release === "c388a25" ? ["cluster status --sexpr: node"] : []);
    });

    withRelease("fail with the same error code, unless the change is documented", async () => {
      const renamed = (await pairs()).flatMap(([old, current]) => {
        const [was, is] = [old.errorCodes, current.errorCodes];
        return was === is ? [] : [`\`${was}\` → \`${is}\``];
      });
      const isListed = (codes: string) => release === "c388a25" && document.includes(codes);
      expect(renamed.filter((codes) => !isListed(codes))).toEqual([]);
    });
  });

/** Lists the commands, flags and environment variables that the help does not show. */
async function listAliases(): Promise<string[]> {
  const lines: string[] = [];
  const add = (name: string, flags: readonly string[], hasVariables = true): void => {
    for (const flag of flags) {
      lines.push(`flag ${name} --${flag}`);
      const variable = `RUSTY_BOAT_${flag.toUpperCase().replaceAll("-", "_")}`;
      if (hasVariables) lines.push(`variable ${name} ${variable}`);
    }
  };
  const flagsOf = ({ args }: { readonly args: Record<string, { readonly type?: string }> }) =>
    Object.keys(args).filter((name) => args[name]?.type !== "positional");
  for (const { commands, flags = {}, variant, ignoresVariables, subcommands = {} } of aliasTable) {
    for (const name of commands.map((command) => `rusty-boat ${command}`)) {
      add(name, Object.keys(flags));
      if (variant !== undefined) add(name, flagsOf(await variant()), ignoresVariables !== true);
      for (const [word, load] of Object.entries(subcommands)) {
        lines.push(`command ${name} ${word}`);
        add(`${name} ${word}`, flagsOf(await load()));
      }
    }
  }
  return lines;
}

describe("the public surface listing", () => {
  let surface: ReadonlySet<string>;

  beforeAll(async () => {
    await buildLibrary();
    const commandLines = [...(await listHelp(executable)), ...(await listAliases())];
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
    // Do not update after a failed command, whose lines would stay in the listing permanently.
    if (isUpdate && unexpectedResults(results).length === 0)
      writeFileSync(
        listingPath,
        `${[...surface.union(new Set(readListing()))].sort().join("\n")}\n`,
      );
  });

  test("contains only lines that the program still supports", () => {
    expect(readListing().filter((line) => !surface.has(line))).toEqual([]);
  });

  const last = releaseNames.at(-1)!;
  test(`still contains every line that it had in ${last}`, () => {
    const lines = readFileSync(surfacePath(last), "utf8").trim().split("\n");
    expect(lines.length).toBeGreaterThan(1000);
    expect([...new Set(lines).difference(new Set(readListing()))]).toEqual([]);
  });

  for (const release of isSoak ? releases : []) {
    const name = `has the help and the exports of ${release}`;
    test.skipIf(lacksRelease(release))(name, async () => {
      const { executable: program, library } = await buildRelease(release);
      const lines = [
        ...(await listHelp(program)),
        ...(library === null ? [] : await listPackage(library)),
      ];
      const missing = [...new Set(lines).difference(new Set(readListing()))];
      // These commands ignore the environment variables, which may be meant for another cluster.
      const isIgnored = (line: string) =>
        /^variable rusty-boat cluster (add|replace) RUSTY_BOAT_(NODES|CLUSTER_ID|SECRET_FILE)$/.test(
          line,
        );
      expect(missing.filter((line) => !isIgnored(line))).toEqual([]);
    });
  }

  test("is complete (see the header of this file for how to update it)", () => {
    expect([...surface.difference(new Set(readListing()))]).toEqual([]);
  });
});
