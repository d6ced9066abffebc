/**
 * `cluster upgrade`: raises the feature level to the highest one that all members support
 * (docs/reference/compatibility.md).
 */

import { must } from "../../../base/assert.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { queryPatiently } from "../../../connection/node-client.ts";
import {
  type ClusterLevel,
  formatHeldBack,
  reservedKeysReason,
  reservedKeysRemedy,
} from "../../../diagnostics/cluster-level.ts";
import type { ClusterStatus } from "../../../diagnostics/reports/cluster-status.ts";
import { reservedPrefixes } from "../../../operations/rights.ts";
import { resolveTarget } from "../../args/target.ts";
import { command } from "../../command.ts";
import { levelOf } from "../../output/status-table.ts";
import { memberArgs, requestChange, runChange } from "./members.ts";
import { throwWithoutQuorum } from "./status-errors.ts";

export const upgradeCommand = command({
  description:
    "Raise the feature level once all members run the new release. After that, no node can be downgraded.",
  args: memberArgs,
  examples: {
    "rusty-boat cluster upgrade --nodes 10.0.0.1:7101 --secret-file secret":
      "after the last node has been upgraded",
  },
  run: (input) =>
    runChange(input, async (call) => {
      const target = await resolveTarget(call.args);
      // The upgrade needs a response from every member. The wait is limited to `silenceMs`, so that
      // an unresponsive member is reported quickly.
      const patience = call.patience.limitedTo(call.silenceMs);
      const status = await queryPatiently(target, patience, isDecided);
      throwWithoutQuorum(status, target);
      const before = must(levelOf(status), "a leader is a member");
      const { level: from, possible: level, latest } = before;
      if (level === from && before.hasReservedKeys) throw reservedKeysError(before);
      if (level === from && level < latest) throw heldBackError(before);
      call.patience.restart();
      if (level > from) await requestChange(call, { kind: "upgrade", level });
      await call.context.output.print({
        text: () =>
          level > from
            ? `raised the feature level from ${from} to ${level}`
            : `the feature level is already ${level}`,
        json: () => ({ ok: true, action: "upgrade", from, level }),
      });
    }),
});

/**
 * Returns whether the status is conclusive, so that there is no need to wait for the nodes that
 * have not responded yet.
 */
function isDecided(status: ClusterStatus): boolean {
  if (status.quorum !== "yes") return status.quorum === "no";
  const { level, latest } = must(levelOf(status), "a leader is a member");
  const { voters, outgoing, learners } = must(status.members, "a leader names the members");
  const hasResponded = (member: number): boolean =>
    status.nodes.some((node) => node.status?.id === member);
  return level === latest || [...voters, ...outgoing, ...learners].every(hasResponded);
}

const heldBackError = (status: ClusterLevel): OperatorError =>
  new OperatorError({
    code: "level-held-back",
    message: `cannot raise the feature level from ${status.level} to ${status.latest}`,
    reason: formatHeldBack(status),
    suggestions: [
      "start each of these nodes with the new executable, or remove it from the cluster",
      { command: "cluster status" },
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was changed",
  });

const reservedKeysError = (status: ClusterLevel): OperatorError =>
  new OperatorError({
    code: "level-held-back",
    message: `cannot raise the feature level from ${status.level} to ${status.latest}`,
    reason: reservedKeysReason,
    suggestions: [
      reservedKeysRemedy,
      ...reservedPrefixes.map((prefix) => ({ command: `client list '${prefix}'` })),
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was changed",
  });
