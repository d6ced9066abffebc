/**
 * The protobuf messages of the etcd v3 API: https://etcd.io/docs/v3.6/dev-guide/api_reference_v3.
 */

import {
  binaryString,
  bool,
  bytes,
  enumeration,
  field,
  int64,
  type Message,
  type MessageOf,
  message,
  recursiveField,
  repeated,
  text,
  uint32,
  uint64,
} from "./grpc/protobuf.ts";
import { exactInt64 } from "./leases/lease-ids.ts";

// Keys and values

const header = message({
  clusterId: field(1, uint64),
  memberId: field(2, uint64),
  revision: field(3, int64),
  raftTerm: field(4, uint64),
});
export type Header = MessageOf<typeof header>;
const withHeader = { header: field(1, header) };

export const keyValue = message({
  key: field(1, binaryString),
  createRevision: field(2, int64),
  modRevision: field(3, int64),
  version: field(4, int64),
  value: field(5, bytes),
  lease: field(6, exactInt64),
});
export type KeyValue = MessageOf<typeof keyValue>;

const range = { key: field(1, binaryString), rangeEnd: field(2, binaryString) };

export const rangeRequest = message({
  ...range,
  limit: field(3, int64),
  revision: field(4, int64),
  sortOrder: field(5, enumeration("NONE", "ASCEND", "DESCEND")),
  sortTarget: field(6, enumeration("KEY", "VERSION", "CREATE", "MOD", "VALUE")),
  serializable: field(7, bool),
  keysOnly: field(8, bool),
  countOnly: field(9, bool),
  minModRevision: field(10, int64),
  maxModRevision: field(11, int64),
  minCreateRevision: field(12, int64),
  maxCreateRevision: field(13, int64),
});
export type RangeRequest = MessageOf<typeof rangeRequest>;
export const rangeResponse = message({
  ...withHeader,
  kvs: repeated(2, keyValue),
  more: field(3, bool),
  count: field(4, int64),
});
export type RangeResponse = MessageOf<typeof rangeResponse>;
/**
 * A RangeStream response. Its only field is a `rangeResponse`, declared as bytes because it is
 * already encoded.
 */
export const encodedRangeStreamResponse = message({ encodedResponse: field(1, bytes) });

export const putRequest = message({
  key: field(1, binaryString),
  value: field(2, bytes),
  lease: field(3, exactInt64),
  prevKv: field(4, bool),
  ignoreValue: field(5, bool),
  ignoreLease: field(6, bool),
});
export type PutRequest = MessageOf<typeof putRequest>;
export const putResponse = message({ ...withHeader, prevKv: field(2, keyValue) });
export type PutResponse = MessageOf<typeof putResponse>;

export const deleteRangeRequest = message({ ...range, prevKv: field(3, bool) });
export type DeleteRangeRequest = MessageOf<typeof deleteRangeRequest>;
export const deleteRangeResponse = message({
  ...withHeader,
  deleted: field(2, int64),
  prevKvs: repeated(3, keyValue),
});
export type DeleteRangeResponse = MessageOf<typeof deleteRangeResponse>;

export const compare = message({
  result: field(1, enumeration("EQUAL", "GREATER", "LESS", "NOT_EQUAL")),
  target: field(2, enumeration("VERSION", "CREATE", "MOD", "VALUE", "LEASE")),
  key: field(3, binaryString),
  version: field(4, int64),
  createRevision: field(5, int64),
  modRevision: field(6, int64),
  value: field(7, bytes),
  lease: field(8, exactInt64),
  rangeEnd: field(64, binaryString),
});
export type Compare = MessageOf<typeof compare>;

/** One operation in a transaction. Exactly one field is non-null in a valid request. */
export type RequestOp = {
  readonly requestRange: RangeRequest | null;
  readonly requestPut: PutRequest | null;
  readonly requestDeleteRange: DeleteRangeRequest | null;
  readonly requestTxn: TxnRequest | null;
};
export type TxnRequest = {
  readonly compare: readonly Compare[];
  readonly success: readonly RequestOp[];
  readonly failure: readonly RequestOp[];
};
export type ResponseOp = {
  readonly responseRange: RangeResponse | null;
  readonly responsePut: PutResponse | null;
  readonly responseDeleteRange: DeleteRangeResponse | null;
  readonly responseTxn: TxnResponse | null;
};
export type TxnResponse = {
  readonly header: Header | null;
  readonly succeeded: boolean;
  readonly responses: readonly ResponseOp[];
};

export const requestOp: Message<RequestOp> = message({
  requestRange: field(1, rangeRequest),
  requestPut: field(2, putRequest),
  requestDeleteRange: field(3, deleteRangeRequest),
  requestTxn: recursiveField(4, () => txnRequest),
});
export const txnRequest: Message<TxnRequest> = message({
  compare: repeated(1, compare),
  success: repeated(2, requestOp),
  failure: repeated(3, requestOp),
});
export const responseOp: Message<ResponseOp> = message({
  responseRange: field(1, rangeResponse),
  responsePut: field(2, putResponse),
  responseDeleteRange: field(3, deleteRangeResponse),
  responseTxn: recursiveField(4, () => txnResponse),
});
export const txnResponse: Message<TxnResponse> = message({
  ...withHeader,
  succeeded: field(2, bool),
  responses: repeated(3, responseOp),
});

export const compactionRequest = message({ revision: field(1, int64), physical: field(2, bool) });
/** A response that contains only a header. */
export const headerResponse = message(withHeader);

// Watches

export const watchCreateRequest = message({
  ...range,
  startRevision: field(3, int64),
  progressNotify: field(4, bool),
  filters: repeated(5, enumeration("NOPUT", "NODELETE")),
  prevKv: field(6, bool),
  watchId: field(7, exactInt64),
  fragment: field(8, bool),
});
export type WatchCreateRequest = MessageOf<typeof watchCreateRequest>;
export const watchRequest = message({
  createRequest: field(1, watchCreateRequest),
  cancelRequest: field(2, message({ watchId: field(1, exactInt64) })),
  progressRequest: field(3, message({})),
});
export type WatchRequest = MessageOf<typeof watchRequest>;

const event = message({
  type: field(1, enumeration("PUT", "DELETE")),
  kv: field(2, keyValue),
  prevKv: field(3, keyValue),
});
export type Event = MessageOf<typeof event>;
export const watchResponse = message({
  ...withHeader,
  watchId: field(2, exactInt64),
  created: field(3, bool),
  canceled: field(4, bool),
  compactRevision: field(5, int64),
  cancelReason: field(6, text),
  fragment: field(7, bool),
  events: repeated(11, event),
});
export type WatchResponse = MessageOf<typeof watchResponse>;

// Leases

const withLease = { ID: field(1, exactInt64) };
export const leaseRequest = message(withLease, "asDeclared");
export const leaseGrantRequest = message(
  { TTL: field(1, int64), ID: field(2, exactInt64) },
  "asDeclared",
);
export const leaseGrantResponse = message(
  { ...withHeader, ID: field(2, exactInt64), TTL: field(3, int64), error: field(4, text) },
  "asDeclared",
);
export const leaseKeepAliveResponse = message(
  { ...withHeader, ID: field(2, exactInt64), TTL: field(3, int64) },
  "asDeclared",
);
export const leaseTimeToLiveRequest = message({ ...withLease, keys: field(2, bool) }, "asDeclared");
export const leaseTimeToLiveResponse = message(
  {
    ...withHeader,
    ID: field(2, exactInt64),
    TTL: field(3, int64),
    grantedTTL: field(4, int64),
    keys: repeated(5, binaryString),
  },
  "asDeclared",
);
export const leaseLeasesResponse = message({ ...withHeader, leases: repeated(2, leaseRequest) });

// Cluster and maintenance

const member = message(
  {
    ID: field(1, uint64),
    name: field(2, text),
    peerURLs: repeated(3, text),
    clientURLs: repeated(4, text),
    isLearner: field(5, bool),
  },
  "asDeclared",
);
export type Member = MessageOf<typeof member>;
export const memberListRequest = message({ linearizable: field(1, bool) });
export const memberListResponse = message({ ...withHeader, members: repeated(2, member) });

export const emptyMessage = message({});
export const memberRequest = message({ ID: field(1, uint64) }, "asDeclared");
export const statusResponse = message(
  {
    ...withHeader,
    version: field(2, text),
    dbSize: field(3, int64),
    leader: field(4, uint64),
    raftIndex: field(5, uint64),
    raftTerm: field(6, uint64),
    raftAppliedIndex: field(7, uint64),
    errors: repeated(8, text),
    dbSizeInUse: field(9, int64),
    isLearner: field(10, bool),
    storageVersion: field(11, text),
    dbSizeQuota: field(12, int64),
  },
  "asDeclared",
);
const alarmType = enumeration("NONE", "NOSPACE", "CORRUPT");
const alarm = { memberID: field(1, uint64), alarm: field(2, alarmType) };
export const alarmRequest = message(
  {
    action: field(1, enumeration("GET", "ACTIVATE", "DEACTIVATE")),
    memberID: field(2, uint64),
    alarm: field(3, alarmType),
  },
  "asDeclared",
);
export const alarmResponse = message({
  ...withHeader,
  alarms: repeated(2, message(alarm, "asDeclared")),
});
export const hashResponse = message({ ...withHeader, hash: field(2, uint32) });
export const hashKvRequest = message({ revision: field(1, int64) });
export const hashKvResponse = message({
  ...withHeader,
  hash: field(2, uint32),
  compactRevision: field(3, int64),
  hashRevision: field(4, int64),
});
export const snapshotResponse = message({
  ...withHeader,
  remainingBytes: field(2, uint64),
  blob: field(3, bytes),
  version: field(4, text),
});
export type SnapshotResponse = MessageOf<typeof snapshotResponse>;
export const moveLeaderRequest = message({ targetID: field(1, uint64) }, "asDeclared");
export const authStatusResponse = message(
  { ...withHeader, enabled: field(2, bool), authRevision: field(3, uint64) },
  "asDeclared",
);

// Users and roles

const name = field(1, text);
const password = field(2, text);
export const authenticateRequest = message({ name, password });
export const authenticateResponse = message({ ...withHeader, token: field(2, text) });
export const userAddRequest = message(
  {
    name,
    password,
    options: field(3, message({ noPassword: field(1, bool) })),
    hashedPassword: field(4, text),
  },
  "asDeclared",
);
export const changePasswordRequest = message(
  { name, password, hashedPassword: field(3, text) },
  "asDeclared",
);
export const nameRequest = message({ name });
export const roleRequest = message({ role: field(1, text) });
export const grantRoleRequest = message({ user: field(1, text), role: field(2, text) });
export const revokeRoleRequest = message({ name, role: field(2, text) });
export const rolesResponse = message({ ...withHeader, roles: repeated(2, text) });
export const usersResponse = message({ ...withHeader, users: repeated(2, text) });

const permission = message(
  {
    permType: field(1, enumeration("READ", "WRITE", "READWRITE")),
    key: field(2, binaryString),
    range_end: field(3, binaryString),
  },
  "asDeclared",
);
export type Permission = MessageOf<typeof permission>;
export const grantPermissionRequest = message({ name, perm: field(2, permission) });
export const revokePermissionRequest = message({
  role: field(1, text),
  key: field(2, binaryString),
  rangeEnd: field(3, binaryString),
});
export const roleResponse = message({ ...withHeader, perm: repeated(2, permission) });

// Locks and elections

export const lockRequest = message({ name: field(1, binaryString), lease: field(2, exactInt64) });
export const lockResponse = message({ ...withHeader, key: field(2, binaryString) });
export const unlockRequest = message({ key: field(1, binaryString) });

const leaderKey = message({
  name: field(1, binaryString),
  key: field(2, binaryString),
  rev: field(3, int64),
  lease: field(4, exactInt64),
});
export type LeaderKey = MessageOf<typeof leaderKey>;
export const campaignRequest = message({
  name: field(1, binaryString),
  lease: field(2, exactInt64),
  value: field(3, bytes),
});
export const campaignResponse = message({ ...withHeader, leader: field(2, leaderKey) });
export const proclaimRequest = message({ leader: field(1, leaderKey), value: field(2, bytes) });
export const leaderRequest = message({ name: field(1, binaryString) });
export const leaderResponse = message({ ...withHeader, kv: field(2, keyValue) });
export const resignRequest = message({ leader: field(1, leaderKey) });
