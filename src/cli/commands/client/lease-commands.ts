/** The `client lease` commands: `grant`, `revoke`, `keep-alive` and `ls`. */
import { must } from "../../../base/assert.ts";
import {
  type LeaseId,
  type ListedLease,
  noLease,
  storeLimits,
} from "../../../operations/command.ts";
import { argument, duration, leaseId, option } from "../../args/flag-values.ts";
import { command, group } from "../../command.ts";
import { clientArgs, withConnection, writeArgs } from "./context.ts";
import { printLeases } from "./print-results.ts";
import { readResult, runOperation } from "./run-operation.ts";

const grantCommand = command({
  description: "Create a lease that expires after TTL unless it is renewed.",
  args: {
    ttl: argument("Time to live, like 30s", duration),
    lease: option("Lease id (default: generate one)", leaseId),
    ...writeArgs,
  },
  examples: {
    "rusty-boat client lease grant 30s": "",
    "rusty-boat client lease grant 30s --json | jq .lease": "for scripts",
  },
  run(call) {
    const { ttl: ttlMs, lease = noLease } = call.args;
    return runOperation(call, { operation: { kind: "lease-grant", ttlMs, lease } });
  },
});

const leaseArgs = { lease: argument("Lease id", leaseId), ...writeArgs } as const;

const revokeCommand = command({
  description: "Delete a lease and its keys. Exit 1 if the lease does not exist.",
  args: leaseArgs,
  examples: { "rusty-boat client lease revoke 42": "" },
  run: (call) =>
    runOperation(call, { operation: { kind: "lease-revoke", lease: call.args.lease } }),
});

const keepAliveCommand = command({
  description:
    "Renew a lease for its full TTL. Exit 1 if the lease does not exist, or is a key's own TTL.",
  args: leaseArgs,
  examples: { "rusty-boat client lease keep-alive 42": "" },
  run: (call) =>
    runOperation(call, { operation: { kind: "lease-keep-alive", lease: call.args.lease } }),
});

const listLeasesCommand = command({
  description: "List the leases, ordered by id.",
  args: clientArgs,
  examples: { "rusty-boat client lease ls": "" },
  onlyLists: true,
  run: (call) =>
    withConnection(call, async (scope) => {
      const items: ListedLease[] = [];
      for (let after: LeaseId = 0; ;) {
        const operation = { kind: "leases", after, limit: storeLimits.listKeysMax } as const;
        const reply = await readResult(scope, { operation });
        for (const item of reply.items) items.push(item);
        if (!reply.hasMore) return printLeases(scope, { ...reply, items });
        after = must(reply.items.at(-1), "a page that is not the last one has a lease").lease;
      }
    }),
});

export const leaseGroup = group({
  description: "Manage leases. When a lease expires, its keys are deleted.",
  examples: {
    "rusty-boat client lease grant 30s": "print the id of a new lease",
    "rusty-boat client put color blue --lease 42": "attach a key to lease 42",
    "rusty-boat client lease keep-alive 42": "renew the lease",
    "rusty-boat client lease revoke 42": "delete the lease and its keys",
    "rusty-boat client lease ls": "list all leases with their remaining time",
  },
  commands: {
    grant: async () => grantCommand,
    revoke: async () => revokeCommand,
    "keep-alive": async () => keepAliveCommand,
    ls: async () => listLeasesCommand,
  },
  args: clientArgs,
});
