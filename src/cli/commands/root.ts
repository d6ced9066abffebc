/**
 * The root of the command tree. Subcommands are loaded on demand, so `--version` does not load any
 * of them.
 */
import { group, named } from "../command.ts";

export const rootCommand = named(
  "rusty-boat",
  group({
    description: "A replicated, strongly consistent key-value store on Raft.",
    examples: {
      "rusty-boat cluster up 5": "start five nodes on this machine",
      "rusty-boat client put color blue": "write a key",
      "rusty-boat client get color": "read it",
      "rusty-boat inspect data/node1.log": "see the write in a node's log",
      "rusty-boat cluster status": "show the leader and the state of each node",
      "rusty-boat cluster kill 3": "kill a node; the others keep running",
    },
    commands: {
      client: async () => (await import("./client/client.ts")).clientCommand,
      cluster: async () => (await import("./cluster/cluster.ts")).clusterCommand,
      node: async () => (await import("./node.ts")).nodeCommand,
      inspect: async () => (await import("./inspect/inspect.ts")).inspectCommand,
    },
  }),
);
