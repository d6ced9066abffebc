/** All seeded bugs, in the order in which they are tested. */

import { accessMutants } from "./access.ts";
import { adapterMutants } from "./adapters.ts";
import { addressMutants } from "./addresses.ts";
import { aliasMutants } from "./aliases.ts";
import { backupMutants } from "./backup.ts";
import { channelMutants } from "./channels.ts";
import { clientMutants } from "./client.ts";
import { commandLineMutants } from "./command-line.ts";
import { connectionMutants } from "./connection.ts";
import { copyDetectionMutants } from "./copy-detection.ts";
import { divergenceCheckMutants } from "./divergence-check.ts";
import { edgeCaseMutants } from "./edge-cases.ts";
import { embeddedMutants } from "./embedded.ts";
import { etcdAuthMutants } from "./etcd-auth.ts";
import { etcdMemberMutants } from "./etcd-members.ts";
import { etcdStreamMutants } from "./etcd-streams.ts";
import { gatewayServerMutants } from "./gateway-servers.ts";
import { keyCallMutants } from "./key-calls.ts";
import { keyTableMutants } from "./key-table.ts";
import { leaseMutants } from "./leases.ts";
import { levelMutants } from "./levels.ts";
import { libraryMutants } from "./library.ts";
import { lockedCommandMutants } from "./locked-command.ts";
import { lockMutants } from "./locks.ts";
import { memoryMutants } from "./memory.ts";
import type { Mutant } from "./mutant.ts";
import { pageMutants } from "./page.ts";
import { protocolMutants } from "./protocol.ts";
import { quotaMutants } from "./quota.ts";
import { raftElectionMutants } from "./raft-elections.ts";
import { raftMembershipMutants } from "./raft-membership.ts";
import { raftReplicationMutants } from "./raft-replication.ts";
import { readMutants } from "./reads.ts";
import { recipeMutants } from "./recipes.ts";
import { repairMutants } from "./repair.ts";
import { replicaMutants } from "./replica.ts";
import { simulatorMutants } from "./simulator.ts";
import { sizeMutants } from "./sizes.ts";
import { slipMutants } from "./slips.ts";
import { snapshotMutants } from "./snapshots.ts";
import { storageMutants } from "./storage.ts";
import { storageSnapshotMutants } from "./storage-snapshots.ts";
import { storeMutants } from "./store.ts";
import { streamMutants } from "./streams.ts";
import { textInputMutants } from "./text-input.ts";
import { upgradeMutants } from "./upgrade.ts";
import { watchMutants } from "./watches.ts";

export const mutants: readonly Mutant[] = [
  ...raftElectionMutants,
  ...raftMembershipMutants,
  ...raftReplicationMutants,
  ...backupMutants,
  ...storageMutants,
  ...storageSnapshotMutants,
  ...copyDetectionMutants,
  ...repairMutants,
  ...upgradeMutants,
  ...replicaMutants,
  ...addressMutants,
  ...snapshotMutants,
  ...readMutants,
  ...watchMutants,
  ...divergenceCheckMutants,
  ...protocolMutants,
  ...channelMutants,
  ...streamMutants,
  ...storeMutants,
  ...keyTableMutants,
  ...memoryMutants,
  ...keyCallMutants,
  ...leaseMutants,
  ...levelMutants,
  ...quotaMutants,
  ...accessMutants,
  ...etcdAuthMutants,
  ...etcdMemberMutants,
  ...gatewayServerMutants,
  ...pageMutants,
  ...embeddedMutants,
  ...lockMutants,
  ...etcdStreamMutants,
  ...libraryMutants,
  ...recipeMutants,
  ...adapterMutants,
  ...lockedCommandMutants,
  ...clientMutants,
  ...connectionMutants,
  ...commandLineMutants,
  ...textInputMutants,
  ...sizeMutants,
  ...aliasMutants,
  ...edgeCaseMutants,
  ...slipMutants,
  ...simulatorMutants,
];
