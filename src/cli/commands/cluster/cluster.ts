/** `rusty-boat cluster`: runs a cluster on this machine, or manages any cluster. */
import { group } from "../../command.ts";

export const clusterCommand = group({
  description: "Run a cluster on this machine, or manage any cluster.",
  examples: {
    "rusty-boat cluster up 5": "run five nodes until Ctrl-C",
    "rusty-boat cluster status": "a table of all nodes",
    "rusty-boat cluster show 1": "node1's state as an s-expression",
    "rusty-boat cluster doctor": "what is wrong, in one sentence",
    "rusty-boat cluster kill 3": "simulate a crash of node3",
    "rusty-boat cluster partition 1,2/3,4,5": "simulate a network partition",
    "rusty-boat cluster replace 3": "replace a lost node with a new one",
    "rusty-boat cluster down": "stop all nodes and keep their data",
  },
  tasks: {
    "run a cluster on this machine": {
      up: async () => (await import("./up.ts")).upCommand,
      down: async () => (await import("./control-commands.ts")).downCommand,
      logs: async () => (await import("./logs.ts")).logsCommand,
    },
    "check a cluster": {
      status: async () => (await import("./status.ts")).statusCommand,
      show: async () => (await import("./show.ts")).showCommand,
      doctor: async () => (await import("./doctor.ts")).doctorCommand,
    },
    "simulate failures": {
      kill: async () => (await import("./control-commands.ts")).nodeActionCommands.kill,
      stop: async () => (await import("./control-commands.ts")).nodeActionCommands.stop,
      restart: async () => (await import("./control-commands.ts")).nodeActionCommands.restart,
      pause: async () => (await import("./control-commands.ts")).nodeActionCommands.pause,
      resume: async () => (await import("./control-commands.ts")).nodeActionCommands.resume,
      partition: async () => (await import("./control-commands.ts")).partitionCommand,
      heal: async () => (await import("./control-commands.ts")).healCommand,
    },
    "change members and releases": {
      add: async () => (await import("./members.ts")).addCommand,
      replace: async () => (await import("./members.ts")).replaceCommand,
      remove: async () => (await import("./members.ts")).removeCommand,
      promote: async () => (await import("./members.ts")).promoteCommand,
      transfer: async () => (await import("./members.ts")).transferCommand,
      upgrade: async () => (await import("./upgrade.ts")).upgradeCommand,
      convert: async () => (await import("./convert.ts")).convertCommand,
    },
    "back up and recover": {
      backup: async () => (await import("./backup.ts")).backupCommand,
      "backup-key": async () => (await import("./backup-key.ts")).backupKeyCommand,
      restore: async () => (await import("./restore.ts")).restoreCommand,
      recover: async () => (await import("./recover.ts")).recoverCommand,
    },
    "control access": {
      key: async () => (await import("./key-commands.ts")).keyCommand,
      "client-secret": async () => (await import("./secret-commands.ts")).clientSecretCommand,
      "rotate-secret": async () => (await import("./secret-commands.ts")).rotateSecretCommand,
    },
    "serve other protocols": {
      gateway: async () => (await import("./gateway.ts")).gatewayCommand,
      etcd: async () => (await import("./gateway.ts")).etcdCommand,
    },
  },
});
