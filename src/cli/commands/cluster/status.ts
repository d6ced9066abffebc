/**
 * `status`: shows the leader and the state of each node. It queries every node directly, so it
 * works without a leader.
 */

import { queryCluster } from "../../../connection/node-client.ts";
import { resolveTarget, targetArgs } from "../../args/target.ts";
import { command } from "../../command.ts";
import { columnsOf } from "../../output/layout.ts";
import { statusResult } from "../../output/status-table.ts";
import { clientOf } from "../client/context.ts";
import { replyTimeoutArg } from "./command-timeout.ts";
import { throwWithoutQuorum } from "./status-errors.ts";

/** The command behind both `cluster status` and `client status`. */
export const statusCommand = command({
  description:
    "Show the leader and the state of each node. Exit 4 if there is no quorum, 3 if no node responds.",
  args: { ...targetArgs, timeout: replyTimeoutArg },
  examples: {
    "rusty-boat cluster status": "a table",
    "rusty-boat cluster status --json | jq .leader": "for scripts",
    "rusty-boat cluster status --nodes 10.0.0.1:7101": "one node is enough to find the others",
  },
  onlyLists: true,
  async run(call) {
    const { output } = call.context;
    const target = await resolveTarget(call.args);
    const { members, queryStatus } = clientOf(call);
    // For a local cluster, the node list from cluster.json is preferred over the discovered
    // members, because only that file has the process IDs.
    const learned = target.isLocalCluster ? undefined : members?.();
    const nodes = learned?.map(({ id, address }) => ({ id, address, pid: null })) ?? target.nodes;
    const status = await queryCluster({ ...target, nodes }, call.args.timeout, queryStatus);
    const { clusterId } = target;
    const columns = columnsOf(call.context, output);
    const { colors } = output;
    await output.print(statusResult({ status, clusterId, colors, columns, flags: call.args }));
    throwWithoutQuorum(status, target);
  },
});
