/** A fake destination for an import or a restore, which lets a test choose the replies. */

/**
 * Returns a fake destination for cluster 3, at revision 50 and time 5000. Each row of `leases`
 * contains a lease's ID, TTL and origin.
 */
export function destinationOf({ leases = [], id = 1, reply = () => null } = {}) {
  const sent = [];
  const send = async (operation, timeouts) => {
    sent.push({ ...operation, timeouts });
    return (await reply(operation)) ?? { kind: "written", revision: sent.length, lease: 70 };
  };
  return {
    name: "the import",
    sent,
    send,
    expect: async (operation) =>
      operation.kind === "time" ? { unixMs: 5000 } : await send(operation),
    errorOf: (_, { kind }) => new Error(kind),
    unixMs: () => 4000,
    connection: {
      client: { now: 100 },
    },
    source: {
      clusterId: async () => 3,
      identity: async () => ({ id }),
      currentRevision: async () => 50,
      leases: async () => new Map(leases.map(([id, ttlMs, origin]) => [id, { ttlMs, origin }])),
    },
  };
}
export const saved = (id, ttlMs = 1000, expiresAt = undefined) => ({ id, ttlMs, expiresAt });
export const from = { cluster: 3 };

export const leases = [
  [4, 1000, "grant"],
  [5, 1000, "put"],
  [6, 1000, "put"],
];

export const change = (key, lease = undefined, bytes = 1) => ({
  key,
  value: new Uint8Array(bytes),
  lease,
});
