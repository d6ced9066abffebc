/**
 * The `client` commands that are available both on the command line and at the interactive prompt.
 */
import { type CommandsByTask, commandsOf } from "../../command.ts";

export const clientTasks = {
  read: {
    get: async () => (await import("./read-commands.ts")).getCommand,
    ls: async () => (await import("./read-commands.ts")).listCommand,
    watch: async () => (await import("./watch.ts")).watchCommand,
    history: async () => (await import("./read-commands.ts")).historyCommand,
    du: async () => (await import("./du.ts")).duCommand,
  },
  write: {
    put: async () => (await import("./write-commands.ts")).putCommand,
    del: async () => (await import("./write-commands.ts")).deleteCommand,
    cas: async () => (await import("./write-commands.ts")).casCommand,
    incr: async () => (await import("./write-commands.ts")).incrCommand,
    expire: async () => (await import("./write-commands.ts")).expireCommand,
    mput: async () => (await import("./write-commands.ts")).mputCommand,
    txn: async () => (await import("./write-commands.ts")).txnCommand,
    outcome: async () => (await import("./write-commands.ts")).outcomeCommand,
  },
  coordinate: {
    lock: async () => (await import("./lock-commands.ts")).lockCommand,
    elect: async () => (await import("./lock-commands.ts")).electCommand,
    lease: async () => (await import("./lease-commands.ts")).leaseGroup,
    queue: async () => (await import("./queue/queue-commands.ts")).queueGroup,
  },
  "manage the store": {
    status: async () => (await import("../cluster/status.ts")).statusCommand,
    export: async () => (await import("./export.ts")).exportCommand,
    import: async () => (await import("./import.ts")).importCommand,
    compact: async () => (await import("./write-commands.ts")).compactCommand,
  },
} satisfies CommandsByTask;

export const clientCommands = commandsOf(clientTasks);
