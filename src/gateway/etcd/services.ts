/** The methods of the etcd API, indexed by gRPC path and by JSON API path. */

import { emptyBytes } from "../../base/bytes.ts";
import { isNodeId } from "../../base/ids.ts";
import type { NodeStatus } from "../../client/status/node-status.ts";
import type { FeedMessage } from "../../diagnostics/reports/cluster-activity.ts";
import type { UserChange } from "../../operations/user-commands.ts";
import type { ControlAction } from "../control-action.ts";
import * as auth from "./auth/auth.ts";
import type { Passwords } from "./auth/passwords.ts";
import type { Tokens } from "./auth/tokens.ts";
import { changeUsers, checkCaller } from "./auth/user-requests.ts";
import { EtcdError, etcdError } from "./errors.ts";
import * as health from "./grpc/grpc-health.ts";
import type { Message } from "./grpc/protobuf.ts";
import { sendRange, sendRangeStream } from "./keys/ranges.ts";
import { transact } from "./keys/transactions.ts";
import { compact, deleteRange, put } from "./keys/writes.ts";
import { allLeases, grantLease, openKeepAlive, revokeLease, timeToLive } from "./leases/leases.ts";
import { acquire, findLeader, observeLeader, proclaim, resign } from "./leases/locks.ts";
import { describeStatus, readAlarms, sendSnapshot } from "./maintenance.ts";
import { type MemberView, memberIds } from "./members.ts";
import * as m from "./messages.ts";
import type { WatchGuard } from "./watches/watch-guard.ts";
import { type ResponseWriter, WatchSession, type WatchSource } from "./watches/watches.ts";

/**
 * The dependencies of the method handlers. `store` acts with the caller's permissions (callers.ts).
 */
export type EtcdServices = WatchSource & {
  readonly guard: WatchGuard;
  readonly tokens: Tokens;
  readonly passwords: Passwords;
  readonly view: MemberView;
  /** Fetches the status of the nodes. */
  readonly observe: () => Promise<readonly FeedMessage[]>;
  /**
   * Checks for a problem with the gateway's own key that would cause every client request to be
   * rejected. Returns a description of the problem, or null if there is none.
   */
  readonly findKeyProblem: () => Promise<string | null>;
  readonly control: (action: ControlAction) => Promise<void>;
};

/** The context of one client call, including its cancellation state. */
export class Call {
  /** The address that the client connected to, such as "http://127.0.0.1:2379". */
  readonly url: string;
  /** Whether the client asked for the call to fail if the cluster has no leader. */
  readonly requiresLeader: boolean;
  /** Created lazily, because most calls never use `signal`. */
  #cancelled: AbortController | null = null;
  #cancelReason: EtcdError | null = null;

  constructor({ url, requiresLeader }: Pick<Call, "url" | "requiresLeader">) {
    this.url = url;
    this.requiresLeader = requiresLeader;
  }

  /**
   * A signal that is aborted with `cancelReason` when the client disconnects, the deadline passes,
   * or the server ends the call.
   */
  get signal(): AbortSignal {
    this.#cancelled ??= new AbortController();
    if (this.#cancelReason !== null) this.#cancelled.abort(this.#cancelReason);
    return this.#cancelled.signal;
  }

  /**
   * The reason that the call was canceled, or null if it is still active. Checking this is cheaper
   * than using `signal`.
   */
  get cancelReason(): EtcdError | null {
    return this.#cancelReason;
  }

  cancel(reason = new EtcdError("cancelled", "context canceled")): void {
    this.#cancelReason ??= reason;
    this.#cancelled?.abort(reason);
  }
}

export type Method<Request = unknown, Response = unknown> = {
  readonly request: Message<Request>;
  readonly response: Message<Response>;
  readonly hasManyResponses: boolean;
  /**
   * Starts a call. The transport then calls `receive` for each request, and `finish` when the
   * client has finished sending.
   */
  open(
    services: EtcdServices,
    call: Call,
    writer: ResponseWriter<Response>,
  ): { receive(request: Request): void; finish(): void };
};

/** Defines a streaming method, which can have any number of requests and responses. */
const streaming = <Request, Response>(
  request: Message<Request>,
  response: Message<Response>,
  open: Method<Request, Response>["open"],
): Method<Request, Response> => ({ request, response, open, hasManyResponses: true });

async function readHash(services: EtcdServices): Promise<{ header: m.Header; hash: number }> {
  const { revision, contentHash } = await services.view.own();
  const hash = Number.parseInt(contentHash ?? "0", 16);
  return { header: services.store.header(revision ?? 0), hash };
}

/** Ends the call once `work` settles, passing on its error if it fails. */
function endAfter(work: Promise<void>, writer: Pick<ResponseWriter<unknown>, "end">): void {
  work.then(
    () => writer.end(null),
    (error) => writer.end(error),
  );
}

/** Defines a method with one request and one response. */
const unary = <Request, Response>(
  request: Message<Request>,
  response: Message<Response>,
  respond: (services: EtcdServices, request: Request, call: Call) => Promise<Response>,
): Method<Request, Response> => ({
  request,
  response,
  hasManyResponses: false,
  open: (services, call, writer) => ({
    receive: (received) => {
      const sent = respond(services, received, call).then((answer) => writer.send(answer));
      endAfter(sent, writer);
    },
    finish: () => undefined,
  }),
});

/**
 * Defines a method that takes a single request. The handler writes the response itself instead of
 * returning it.
 */
const sending = <Request, Response>(
  request: Message<Request>,
  response: Message<Response>,
  send: (
    store: EtcdServices["store"],
    request: Request,
    call: Call,
    writer: ResponseWriter<Response>,
  ) => Promise<void>,
): Method<Request, Response> => ({
  request,
  response,
  hasManyResponses: false,
  open: ({ store }, call, writer) => ({
    receive: (received) => endAfter(send(store, received, call, writer), writer),
    finish: () => undefined,
  }),
});

/** Defines a method whose response contains only a header. */
const command = <Request>(
  request: Message<Request>,
  execute: (services: EtcdServices, request: Request) => Promise<m.Header | undefined>,
) =>
  unary(request, m.headerResponse, async (services, received) => {
    const header = await execute(services, received);
    return { header: header ?? services.store.header() };
  });

/**
 * Restricts a method to authenticated users, or to root, while authentication is enabled.
 *
 * Normally, a method sends a request to the nodes on the caller's behalf, and the nodes check the
 * caller's permissions. This wrapper is for methods that send no such request or that do other work
 * first.
 */
const onlyFor = (needed: "user" | "root", method: Method): Method => ({
  ...method,
  open: (services, call, writer) => {
    const opened = checkCaller(services.store, needed).then(() => {
      if (call.cancelReason !== null) throw call.cancelReason;
      return method.open(services, call, writer);
    });
    const fail = (error: Error): void => writer.end(error);
    opened.catch(fail);
    const ignore = (): void => undefined;
    return {
      receive: (request) => void opened.then((open) => open.receive(request), ignore).catch(fail),
      finish: () => void opened.then((open) => open.finish(), ignore).catch(fail),
    };
  },
});

/** Defines a method that changes users or roles. */
const userChange = <Request>(
  request: Message<Request>,
  toChange: (
    request: Request,
    passwords: Passwords,
    call: Call,
  ) => UserChange | Promise<UserChange>,
) =>
  unary(request, m.headerResponse, async ({ store, passwords }, received, call) => {
    await changeUsers(store, await toChange(received, passwords, call));
    return { header: store.header() };
  });

/** A method that succeeds without doing anything. */
const ignored = command(m.emptyMessage, async () => undefined);

/**
 * Creates the error for membership changes. They require the cluster secret, so etcd clients cannot
 * make them.
 */
const membersFixed = () => new EtcdError("unimplemented", "etcd clients cannot change the members");
const memberChange = command(m.memberRequest, async (services, { ID }) => {
  needMember(await services.view.leading(), ID);
  throw membersFixed();
});

const memberAddition = command(m.emptyMessage, async () => {
  throw membersFixed();
});

function needMember(status: NodeStatus, id: number): void {
  if (!memberIds(status).includes(id)) throw etcdError("memberNotFound");
}

const leaseKeepAlive = streaming(m.leaseRequest, m.leaseKeepAliveResponse, ({ store }, _, writer) =>
  openKeepAlive(store, writer),
);

const watch = streaming(
  m.watchRequest,
  m.watchResponse,
  (services, { requiresLeader, signal }, writer) => {
    const session = new WatchSession(services, writer, requiresLeader);
    signal.addEventListener("abort", () => session.close());
    return {
      receive: (request) => session.receive(request),
      finish: () => undefined,
    };
  },
);

const observe = streaming(m.leaderRequest, m.leaderResponse, (services, { signal }, writer) => ({
  receive: ({ name }) => endAfter(observeLeader(services, name, writer, signal), writer),
  finish: () => undefined,
}));

const snapshot = streaming(m.emptyMessage, m.snapshotResponse, ({ store }, { signal }, writer) => ({
  receive: () => undefined,
  finish: () => endAfter(sendSnapshot(store, writer, { signal }), writer),
}));

/**
 * All methods by service and name, each with its JSON API path under `/v3/`. The path is null for
 * gRPC-only methods.
 */
const services: Readonly<
  Record<string, Readonly<Record<string, readonly [jsonPath: string | null, Method]>>>
> = {
  "etcdserverpb.KV": {
    Range: ["kv/range", sending(m.rangeRequest, m.rangeResponse, sendRange)],
    RangeStream: [null, sending(m.rangeRequest, m.encodedRangeStreamResponse, sendRangeStream)],
    Put: ["kv/put", unary(m.putRequest, m.putResponse, ({ store }, r) => put(store, r))],
    DeleteRange: [
      "kv/deleterange",
      unary(m.deleteRangeRequest, m.deleteRangeResponse, ({ store }, r, call) =>
        deleteRange(store, r, call),
      ),
    ],
    Txn: [
      "kv/txn",
      unary(m.txnRequest, m.txnResponse, ({ store }, r, call) => transact(store, r, call)),
    ],
    Compact: [
      "kv/compaction",
      onlyFor(
        "root",
        command(m.compactionRequest, ({ store, feed }, r) => compact(store, feed, r.revision)),
      ),
    ],
  },
  "etcdserverpb.Watch": { Watch: ["watch", watch] },
  "etcdserverpb.Lease": {
    LeaseGrant: [
      "lease/grant",
      unary(m.leaseGrantRequest, m.leaseGrantResponse, ({ store }, r) => grantLease(store, r)),
    ],
    LeaseRevoke: [
      "lease/revoke",
      command(m.leaseRequest, ({ store }, { ID }) => revokeLease(store, ID)),
    ],
    LeaseKeepAlive: ["lease/keepalive", leaseKeepAlive],
    LeaseTimeToLive: [
      "lease/timetolive",
      unary(m.leaseTimeToLiveRequest, m.leaseTimeToLiveResponse, ({ store }, r) =>
        timeToLive(store, r),
      ),
    ],
    LeaseLeases: [
      "lease/leases",
      unary(m.emptyMessage, m.leaseLeasesResponse, async ({ store }) => {
        const leases = await allLeases(store);
        return { header: store.header(), leases: leases.map((ID) => ({ ID })) };
      }),
    ],
  },
  "etcdserverpb.Cluster": {
    MemberList: [
      "cluster/member/list",
      onlyFor(
        "user",
        unary(m.memberListRequest, m.memberListResponse, async (services, request, { url }) => {
          const members = await services.view.list(url, request.linearizable);
          return { header: services.store.header(), members };
        }),
      ),
    ],
    MemberAdd: ["cluster/member/add", onlyFor("root", memberAddition)],
    MemberRemove: ["cluster/member/remove", onlyFor("root", memberChange)],
    MemberUpdate: ["cluster/member/update", onlyFor("root", memberChange)],
    MemberPromote: [
      "cluster/member/promote",
      onlyFor(
        "root",
        command(m.memberRequest, async (services, { ID }) => {
          const status = await services.view.leading();
          needMember(status, ID);
          if (!status.members.learners.includes(ID)) throw etcdError("memberNotLearner");
          throw membersFixed();
        }),
      ),
    ],
  },
  "etcdserverpb.Maintenance": {
    Status: [
      "maintenance/status",
      onlyFor(
        "user",
        unary(m.emptyMessage, m.statusResponse, async ({ store, view, observe }) => {
          const status = await view.own();
          return describeStatus(store, status, await readAlarms(status, observe));
        }),
      ),
    ],
    Alarm: [
      "maintenance/alarm",
      unary(m.alarmRequest, m.alarmResponse, async ({ store, view, observe }, { action }) => {
        await checkCaller(store, action === "GET" ? "user" : "root");
        if (action === "ACTIVATE") throw new EtcdError("unimplemented", "alarms cannot be raised");
        const alarms = action === "GET" ? await readAlarms(await view.own(), observe) : [];
        return { header: store.header(), alarms };
      }),
    ],
    // Defragment does nothing, because the journal is compacted automatically.
    Defragment: ["maintenance/defragment", onlyFor("root", ignored)],
    Hash: ["maintenance/hash", onlyFor("root", unary(m.emptyMessage, m.hashResponse, readHash))],
    HashKV: [
      "maintenance/hashkv",
      onlyFor(
        "root",
        unary(m.hashKvRequest, m.hashKvResponse, async (services, { revision }) => {
          const { header, hash } = await readHash(services);
          if (revision > header.revision) throw etcdError("futureRevision");
          if (revision > 0 && revision !== header.revision)
            throw new EtcdError("unimplemented", "only the current revision has a hash");
          return { header, hash, compactRevision: 0, hashRevision: header.revision };
        }),
      ),
    ],
    Snapshot: ["maintenance/snapshot", onlyFor("root", snapshot)],
    MoveLeader: [
      "maintenance/transfer-leadership",
      onlyFor(
        "root",
        command(m.moveLeaderRequest, async (services, { targetID: node }) => {
          const { members } = await services.view.leading();
          if (!isNodeId(node) || !members.voters.includes(node))
            throw etcdError("badLeaderTransferee");
          await services.control({ kind: "transfer", node });
        }),
      ),
    ],
  },
  "etcdserverpb.Auth": {
    AuthStatus: [
      "auth/status",
      unary(m.emptyMessage, m.authStatusResponse, ({ store }) => auth.describeAuth(store)),
    ],
    AuthEnable: ["auth/enable", userChange(m.emptyMessage, () => ({ kind: "enable-auth" }))],
    AuthDisable: ["auth/disable", userChange(m.emptyMessage, () => ({ kind: "disable-auth" }))],
    Authenticate: [
      "auth/authenticate",
      unary(m.authenticateRequest, m.authenticateResponse, auth.authenticate),
    ],
    UserAdd: ["auth/user/add", userChange(m.userAddRequest, auth.toNewUser)],
    UserList: [
      "auth/user/list",
      unary(m.emptyMessage, m.usersResponse, async ({ store }) => {
        const users = await auth.listNames(store, "users");
        return { header: store.header(), users };
      }),
    ],
    UserGet: [
      "auth/user/get",
      unary(m.nameRequest, m.rolesResponse, ({ store }, r) => auth.readUser(store, r.name)),
    ],
    UserDelete: [
      "auth/user/delete",
      userChange(m.nameRequest, ({ name }) => ({ kind: "delete-user", name })),
    ],
    UserChangePassword: [
      "auth/user/changepw",
      userChange(m.changePasswordRequest, auth.toNewPassword),
    ],
    UserGrantRole: [
      "auth/user/grant",
      userChange(m.grantRoleRequest, ({ user, role }) => ({
        kind: "grant-role",
        name: user,
        role,
      })),
    ],
    UserRevokeRole: [
      "auth/user/revoke",
      userChange(m.revokeRoleRequest, ({ name, role }) => ({ kind: "revoke-role", name, role })),
    ],
    RoleAdd: [
      "auth/role/add",
      userChange(m.nameRequest, ({ name }) => ({ kind: "add-role", role: name })),
    ],
    RoleList: [
      "auth/role/list",
      unary(m.emptyMessage, m.rolesResponse, async ({ store }) => {
        const roles = await auth.listNames(store, "roles");
        return { header: store.header(), roles };
      }),
    ],
    RoleGet: [
      "auth/role/get",
      unary(m.roleRequest, m.roleResponse, ({ store }, r) => auth.readRole(store, r.role)),
    ],
    RoleDelete: [
      "auth/role/delete",
      userChange(m.roleRequest, ({ role }) => ({ kind: "delete-role", role })),
    ],
    RoleGrantPermission: ["auth/role/grant", userChange(m.grantPermissionRequest, auth.toGrant)],
    RoleRevokePermission: [
      "auth/role/revoke",
      userChange(m.revokePermissionRequest, (r) => ({ kind: "revoke-permission", ...r })),
    ],
  },
  "grpc.health.v1.Health": {
    Check: [
      null,
      unary(health.healthRequest, health.healthResponse, ({ view }, r) =>
        health.checkService(view, r.service),
      ),
    ],
    List: [
      null,
      unary(m.emptyMessage, health.healthListResponse, async ({ view }) => ({
        statuses: [{ key: "", value: await health.checkService(view, "") }],
      })),
    ],
    Watch: [
      null,
      streaming(health.healthRequest, health.healthResponse, ({ view }, { signal }, writer) => ({
        receive: ({ service }) =>
          void health
            .watchService(view, service, writer, signal)
            .catch((error) => writer.end(error)),
        finish: () => undefined,
      })),
    ],
  },
  "v3lockpb.Lock": {
    Lock: [
      "lock/lock",
      unary(m.lockRequest, m.lockResponse, async (services, request, { signal }) => {
        const { header, leader } = await acquire(
          services,
          { ...request, value: emptyBytes },
          signal,
        );
        return { header, key: leader.key };
      }),
    ],
    Unlock: [
      "lock/unlock",
      command(m.unlockRequest, async ({ store }, { key }) => {
        store.own.lockHolders.release(key);
        const { header } = await deleteRange(store, m.deleteRangeRequest.create({ key }));
        return header ?? undefined;
      }),
    ],
  },
  "v3electionpb.Election": {
    Campaign: [
      "election/campaign",
      unary(m.campaignRequest, m.campaignResponse, async (services, request, { signal }) => {
        const { header, leader } = await acquire(services, request, signal);
        return { header: { ...header, revision: leader.rev }, leader };
      }),
    ],
    Proclaim: [
      "election/proclaim",
      command(m.proclaimRequest, ({ store }, r) => proclaim(store, needLeader(r.leader), r.value)),
    ],
    Leader: [
      "election/leader",
      unary(m.leaderRequest, m.leaderResponse, async ({ store }, { name }) => {
        const { header, kv } = await findLeader(store, name);
        if (kv === null) throw new EtcdError("unknown", "election: no leader");
        return { header, kv };
      }),
    ],
    Observe: ["election/observe", observe],
    Resign: [
      "election/resign",
      command(m.resignRequest, ({ store }, r) => resign(store, needLeader(r.leader))),
    ],
  },
};

function needLeader(leader: m.LeaderKey | null): m.LeaderKey {
  if (leader === null) throw new EtcdError("unknown", '"leader" field must be provided');
  return leader;
}

const all = Object.entries(services).flatMap(([service, methods]) =>
  Object.entries(methods).map(([name, [jsonPath, method]]) => ({
    grpcPath: `/${service}/${name}`,
    jsonPath,
    // Metrics are keyed by the method object. Some methods share one object, so give each method
    // its own copy.
    method: { ...method },
  })),
);
export const methodsByGrpcPath: ReadonlyMap<string, Method> = new Map(
  all.map(({ grpcPath, method }) => [grpcPath, method]),
);
export const methodsByJsonPath: ReadonlyMap<string, Method> = new Map(
  all.flatMap(({ jsonPath, method }) => (jsonPath === null ? [] : [[`/v3/${jsonPath}`, method]])),
);
