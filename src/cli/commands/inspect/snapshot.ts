/**
 * Implements `inspect` for snapshot files such as `node1.000000000160000.snapshot`. The command can
 * list the file's blocks, verify the file, print a summary, or print the saved state.
 */

import { unreachable } from "../../../base/assert.ts";
import { exitCodes } from "../../../base/error.ts";
import { formatClusterId } from "../../../base/ids.ts";
import { formatSexp, tagged } from "../../../base/sexpr.ts";
import { identityJson } from "../../../operations/identity.ts";
import { describeConfiguration } from "../../../replica/raft-status.ts";
import type { ByteSource } from "../../../storage/record-reader.ts";
import { SnapshotDecoder, type SnapshotPart } from "../../../storage/snapshot.ts";
import { sectionName } from "../../../store/snapshot-sections.ts";
import { isFormat1Snapshot, readFormat1Blocks } from "../../../upgrade/format1-snapshot.ts";
import type { CommandContext, CommandExit } from "../../command.ts";
import { escapeControl, jsonToSexpFields, pluralize } from "../../output/format-values.ts";
import { formatForStdout } from "../../output/sexpr-printer.ts";
import { damagedSnapshotError, logOnlyFlagError, otherSnapshotIndexError } from "./errors.ts";
import { createLogFile, type LogFile } from "./log-files.ts";
import { loadAnySnapshot, Replay, type StartSnapshot } from "./log-reader.ts";
import { PinnedFiles } from "./pinned-files.ts";
import type { InspectPlan } from "./plan.ts";
import { printState } from "./state.ts";
import { countsOf, formatRows, identityRows } from "./summary.ts";

const chunkBytes = 1 << 20;

export async function inspectSnapshots(
  plan: InspectPlan,
  paths: readonly string[],
  context: CommandContext,
): Promise<CommandExit> {
  let exit: CommandExit = exitCodes.ok;
  using pinned = new PinnedFiles();
  pinned.pin(paths);
  for (const path of paths)
    exit = await inspectSnapshot(plan, createLogFile(path, pinned.source(path)), context);
  return exit;
}

async function inspectSnapshot(
  plan: InspectPlan,
  file: LogFile,
  context: CommandContext,
): Promise<CommandExit> {
  const { output } = context;
  if (plan.kind === "diff" || plan.kind === "follow") throw logOnlyFlagError(`--${plan.kind}`);
  if (plan.kind === "list") {
    if (plan.options.key !== null) throw logOnlyFlagError("--key");
    await listBlocks(file, context);
  }
  const snapshot = loadWhole(file);
  const { path, source } = file;
  const { last, time, configuration, cluster } = snapshot.header;
  const bytes = source.size;
  switch (plan.kind) {
    case "list":
      return exitCodes.ok;
    case "verify":
      await output.print({
        text: () =>
          `valid  ${escapeControl(path)}: state after entry ${last.index}, term ${last.term}`,
        json: () => ({ file: path, verdict: "valid", bytes, last }),
      });
      return exitCodes.ok;
    case "summary": {
      const { keys, sessions, identity } = countsOf(new Replay(snapshot).store);
      const clusterId = formatClusterId(cluster);
      await output.print({
        text: () =>
          formatRows(path, [
            ["cluster", clusterId],
            ...identityRows(identity),
            ["last", `entry ${last.index}, term ${last.term}`],
            ["time", `${time} ms of cluster time`],
            ["bytes", `${bytes}`],
            ["members", describeConfiguration(configuration).map(formatSexp).join(" ")],
            ["store", `${pluralize(keys, "key")}, ${pluralize(sessions, "session")}`],
          ]),
        json: () => ({
          file: path,
          cluster: clusterId,
          last,
          time,
          bytes,
          keys,
          sessions,
          ...identityJson(identity),
          members: configuration,
        }),
      });
      return exitCodes.ok;
    }
    case "state":
      if (plan.index !== "last" && plan.index !== last.index)
        throw otherSnapshotIndexError({ path, index: plan.index, last: last.index });
      return printState(context, new Replay(snapshot), plan.key);
    default:
      return unreachable(plan);
  }
}

function loadWhole({ path, source }: LogFile): StartSnapshot {
  const loaded = loadAnySnapshot(source, null);
  if (loaded.kind === "invalid") throw damagedSnapshotError(path, loaded);
  return loaded;
}

async function listBlocks({ source, path }: LogFile, context: CommandContext): Promise<void> {
  for (const part of validBlocks(source)) {
    const { kind, ...fields } = blockFields(part);
    await context.output.print({
      text: () => formatForStdout(tagged(kind, ...jsonToSexpFields(fields)), context),
      json: () => ({
        file: path,
        offset: part.offset,
        length: part.length,
        kind,
        index: null,
        term: null,
        command: null,
        ...fields,
      }),
    });
  }
}

function* validBlocks(source: ByteSource): Generator<SnapshotPart> {
  if (isFormat1Snapshot(source))
    return yield* readFormat1Blocks(source).filter((part) => part.kind !== "invalid");
  const decoder = new SnapshotDecoder();
  for (let offset = 0; offset < source.size && decoder.problem === null; offset += chunkBytes)
    yield* decoder.push(source.read(offset, chunkBytes));
}

function blockFields(part: SnapshotPart): {
  readonly kind: string;
  readonly [field: string]: unknown;
} {
  const { offset, length } = part;
  if (part.kind === "section") return { kind: sectionName(part.block.kind), offset, length };
  if (part.kind === "end") return { kind: "end", offset, length, bytes: part.id.bytes };
  const { cluster, last, time, configuration } = part.header;
  return {
    kind: "snapshot",
    offset,
    length,
    index: last.index,
    term: last.term,
    time,
    cluster: formatClusterId(cluster),
    members: configuration,
  };
}
