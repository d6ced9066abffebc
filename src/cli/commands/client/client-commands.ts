/** The commands that exist both on the command line and at the prompt. */
import type { CommandLoaders } from "../../command.ts";

export const clientCommands = {
  put: async () => (await import("./write-commands.ts")).putCommand,
  get: async () => (await import("./read-commands.ts")).getCommand,
  del: async () => (await import("./write-commands.ts")).deleteCommand,
  cas: async () => (await import("./write-commands.ts")).casCommand,
  incr: async () => (await import("./write-commands.ts")).incrCommand,
  mput: async () => (await import("./write-commands.ts")).mputCommand,
  txn: async () => (await import("./write-commands.ts")).txnCommand,
  ls: async () => (await import("./read-commands.ts")).listCommand,
  du: async () => (await import("./du.ts")).duCommand,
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
  queue: async () => (await import("./queue/queue-commands.ts")).queueGroup,
} satisfies CommandLoaders;
