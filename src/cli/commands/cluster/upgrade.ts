/** `cluster upgrade`: raises the feature level to the highest one that all members support (docs/compatibility.md). */
import { must } from "../../../base/assert.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { type ClusterLevel, formatHeldBack } from "../../../client/status/cluster-level.ts";
import { queryCluster } from "../../../connection/node-client.ts";
import { resolveTarget } from "../../args/target.ts";
import { command } from "../../command.ts";
import { memberArgs, requestChange } from "./members.ts";
import { levelOf, throwWithoutQuorum } from "./status.ts";

/** A member that is silent for this time holds the level back. */
const responseMs = 2000;

export const upgradeCommand = command({
  description:
    "Raise the feature level, once all members run the new release. Afterwards, no node can go back to an older one.",
  args: memberArgs,
  examples: {
    "rusty-boat cluster upgrade --nodes 10.0.0.1:7101 --secret-file secret":
      "after the last node has the new executable",
  },
  async run(call) {
    const target = await resolveTarget(call.args);
    const status = await queryCluster(target, responseMs);
    throwWithoutQuorum(status, target);
    const before = must(levelOf(status), "a leader is a member");
    const { level: from, possible: level, latest } = before;
    if (level === from && level < latest) throw heldBackError(before);
    if (level > from) await requestChange(call, { kind: "upgrade", level });
    await call.context.output.print({
      text: () =>
        level > from
          ? `raised the feature level from ${from} to ${level}`
          : `the feature level is ${level} already`,
      json: () => ({ ok: true, action: "upgrade", from, level }),
    });
  },
});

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
