/** `rusty-boat client`: reads and writes the store. Without a command, it starts a prompt. */
import { type CommandLoaders, group } from "../../command.ts";
import { clientArgs } from "./context.ts";

/** The commands that exist both on the command line and at the prompt. */
export const clientCommands = {
  put: async () => (await import("./write-commands.ts")).putCommand,
  get: async () => (await import("./read-commands.ts")).getCommand,
  del: async () => (await import("./write-commands.ts")).deleteCommand,
  cas: async () => (await import("./write-commands.ts")).casCommand,
  incr: async () => (await import("./write-commands.ts")).incrCommand,
  mput: async () => (await import("./write-commands.ts")).mputCommand,
  txn: async () => (await import("./write-commands.ts")).txnCommand,
  ls: async () => (await import("./read-commands.ts")).listCommand,
  export: async () => (await import("./export-import.ts")).exportCommand,
  import: async () => (await import("./export-import.ts")).importCommand,
  history: async () => (await import("./read-commands.ts")).historyCommand,
  compact: async () => (await import("./write-commands.ts")).compactCommand,
  lease: async () => (await import("./lease-commands.ts")).leaseGroup,
  outcome: async () => (await import("./write-commands.ts")).outcomeCommand,
  status: async () => (await import("../cluster/status.ts")).statusCommand,
  watch: async () => (await import("./watch.ts")).watchCommand,
  lock: async () => (await import("./lock-commands.ts")).lockCommand,
  elect: async () => (await import("./lock-commands.ts")).electCommand,
} satisfies CommandLoaders;

/** The group's flags may precede the command. Without a command, they apply to the prompt. */
export const clientCommand = group({
  description: "Read and write the store. Without a command, start a prompt.",
  examples: {
    "rusty-boat client put color blue": "write a key",
    "rusty-boat client get color": "print its value",
    "rusty-boat client ls co --values": "list the keys that begin with co",
    "rusty-boat client watch co": "print their changes as they happen",
    "rusty-boat client lock deploy -- make": "run make while holding a lock",
    "rusty-boat client": "start a prompt; .help lists its commands",
    "echo 'get color' | rusty-boat client": "read commands from a pipe, one per line",
    "rusty-boat client bench --seconds 10": "measure throughput and latency",
  },
  defaultCommand: "prompt",
  commands: {
    ...clientCommands,
    bench: async () => (await import("./bench.ts")).benchCommand,
    prompt: async () => (await import("../../repl/prompt.ts")).promptCommand,
  },
  args: clientArgs,
});
