/** The errors of the etcd API. Clients identify them by their code and exact message. */

import type { RequestFailure } from "../../client/failure.ts";
import type { RequestResult } from "../../client/request.ts";
import { DecodeError, NestingError } from "./grpc/protobuf.ts";

/**
 * The gRPC status codes, each with the HTTP status that the JSON API uses for it. See
 * https://grpc.github.io/grpc/core/md_doc_statuscodes.html.
 */
export const grpcCodes = {
  cancelled: { code: 1, http: 408 },
  unknown: { code: 2, http: 500 },
  invalidArgument: { code: 3, http: 400 },
  deadlineExceeded: { code: 4, http: 504 },
  notFound: { code: 5, http: 404 },
  permissionDenied: { code: 7, http: 403 },
  resourceExhausted: { code: 8, http: 429 },
  failedPrecondition: { code: 9, http: 400 },
  outOfRange: { code: 11, http: 400 },
  unimplemented: { code: 12, http: 501 },
  internal: { code: 13, http: 500 },
  unavailable: { code: 14, http: 503 },
  unauthenticated: { code: 16, http: 401 },
} as const;

export type GrpcCode = keyof typeof grpcCodes;

const texts = {
  keyEmpty: ["invalidArgument", "key is not provided"],
  keyNotFound: ["invalidArgument", "key not found"],
  valueProvided: ["invalidArgument", "value is provided"],
  leaseProvided: ["invalidArgument", "lease is provided"],
  tooManyOperations: ["invalidArgument", "too many operations in txn request"],
  duplicateKey: ["invalidArgument", "duplicate key given in txn request"],
  invalidSortOption: ["invalidArgument", "invalid sort option"],
  requestTooLarge: ["invalidArgument", "request is too large"],
  compacted: ["outOfRange", "mvcc: required revision has been compacted"],
  futureRevision: ["outOfRange", "mvcc: required revision is a future revision"],
  leaseNotFound: ["notFound", "requested lease not found"],
  leaseExists: ["failedPrecondition", "lease already exists"],
  leaseTtlTooLarge: ["outOfRange", "too large lease TTL"],
  memberNotFound: ["notFound", "member not found"],
  memberNotLearner: ["failedPrecondition", "can only promote a learner member"],
  badLeaderTransferee: ["failedPrecondition", "bad leader transferee"],
  rootUserNotFound: ["failedPrecondition", "root user does not exist"],
  rootRoleNotFound: ["failedPrecondition", "root user does not have root role"],
  userExists: ["failedPrecondition", "user name already exists"],
  userEmpty: ["invalidArgument", "user name is empty"],
  roleExists: ["failedPrecondition", "role name already exists"],
  roleEmpty: ["invalidArgument", "role name is empty"],
  roleNotGranted: ["failedPrecondition", "role is not granted to the user"],
  permissionNotGiven: ["invalidArgument", "permission not given"],
  permissionNotGranted: ["failedPrecondition", "permission is not granted to the role"],
  authFailed: ["invalidArgument", "authentication failed, invalid user ID or password"],
  invalidToken: ["unauthenticated", "invalid auth token"],
  invalidAuthManagement: ["invalidArgument", "invalid auth management"],
  userNotFound: ["failedPrecondition", "user name not found"],
  roleNotFound: ["failedPrecondition", "role name not found"],
  authNotEnabled: ["failedPrecondition", "authentication is not enabled"],
  permissionDenied: ["permissionDenied", "permission denied"],
  tooManyRequests: ["resourceExhausted", "too many requests"],
  noSpace: ["resourceExhausted", "mvcc: database space exceeded"],
  noLeader: ["unavailable", "no leader"],
  timeout: ["unavailable", "request timed out"],
  stopped: ["unavailable", "server stopped"],
} as const satisfies Record<string, readonly [GrpcCode, string]>;

export class EtcdError extends Error {
  readonly code: GrpcCode;

  constructor(code: GrpcCode, message: string) {
    super(message);
    this.code = code;
  }
}

/** Thrown when a write has failed, but may have been applied or may still be applied. */
export class UnknownOutcomeError extends EtcdError {
  readonly result: RequestResult;

  constructor({ code, message }: EtcdError, result: RequestResult) {
    super(code, message);
    this.result = result;
  }
}

/** Thrown when a node rejects the caller because of invalid credentials or missing permissions. */
export class DeniedError extends EtcdError {
  constructor(name: EtcdErrorName) {
    const { code, message } = etcdError(name);
    super(code, message);
  }

  /**
   * The error formatted as Go prints it. Clients compare a canceled watch's reason with this exact
   * string.
   */
  get cancelReason(): string {
    const code = this.code[0]!.toUpperCase() + this.code.slice(1);
    return `rpc error: code = ${code} desc = ${this.message}`;
  }
}

export type EtcdErrorName = keyof typeof texts;

export const toEtcdError = (error: Error): EtcdError => {
  if (error instanceof EtcdError) return error;
  // Only transactions can be nested, and each nested transaction counts as an operation. A message
  // that is nested too deeply therefore has too many operations.
  if (error instanceof NestingError) return etcdError("tooManyOperations");
  const isMalformed = error instanceof DecodeError;
  return new EtcdError(isMalformed ? "invalidArgument" : "internal", error.message);
};

export function etcdError(name: EtcdErrorName): EtcdError {
  const [code, text] = texts[name];
  return new EtcdError(code, `etcdserver: ${text}`);
}

/** Maps our request failures to the equivalent etcd errors. */
const failureNames: Readonly<Partial<Record<RequestFailure["kind"], EtcdErrorName>>> = {
  invalid: "requestTooLarge",
  "not-permitted": "permissionDenied",
  denied: "permissionDenied",
  unreachable: "noLeader",
  "no-leader": "noLeader",
  "no-quorum": "noLeader",
  "leader-unreachable": "noLeader",
  busy: "tooManyRequests",
  "no-answer": "timeout",
  "outcome-unknown": "timeout",
  "outcome-expired": "timeout",
};

export function requestError({ kind, reason, commandLine }: RequestFailure): EtcdError {
  if (commandLine === "restore-incomplete") return new EtcdError("unavailable", reason);
  if (kind === "level-too-low") return new EtcdError("unimplemented", reason);
  const name = failureNames[kind];
  return name === undefined ? new EtcdError("unavailable", reason) : etcdError(name);
}
