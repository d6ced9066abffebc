/**
 * `rusty-boat client`: reads and writes the store. Without a subcommand, it starts an interactive
 * prompt.
 */
import { group } from "../../command.ts";
import { clientTasks } from "./client-commands.ts";
import { clientArgs } from "./context.ts";

/**
 * The `client` command group. Its flags may precede the subcommand, and apply to the interactive
 * prompt if there is no subcommand.
 */
export const clientCommand = group({
  description: "Read and write the store. Without a command, start a prompt.",
  examples: {
    "rusty-boat client put color blue": "write a key",
    "rusty-boat client get color": "print its value",
    "rusty-boat client ls co --values": "list the keys that start with co",
    "rusty-boat client watch co": "print their changes as they happen",
    "rusty-boat client lock deploy -- make": "run make while holding a lock",
    "rusty-boat client": "start a prompt; .help lists its commands",
    "echo 'get color' | rusty-boat client": "read commands from a pipe, one per line",
    "rusty-boat client bench --seconds 10": "measure throughput and latency",
  },
  defaultCommand: "prompt",
  tasks: {
    ...clientTasks,
    "try it out": {
      bench: async () => (await import("./bench.ts")).benchCommand,
      prompt: async () => (await import("../../repl/prompt.ts")).promptCommand,
    },
  },
  args: clientArgs,
});
