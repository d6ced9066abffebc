/** Tests which datagrams a node drops during a simulated network partition. */
import { expect, test } from "bun:test";
import type { Address } from "../../../src/base/address.ts";
import { type NodeId, nodeId } from "../../../src/base/ids.ts";
import { isBlockedLinks, LinkFilter } from "../../../src/node/link-filter.ts";

const address = (id: number): Address => ({ host: "127.0.0.1", port: 7100 + id });
const client: Address = { host: "127.0.0.1", port: 30_000 };
const peers = new Map<NodeId, Address>([1, 2, 3].map((id) => [nodeId(id), address(id)]));

const isAddressOf = (id: NodeId, other: Address): boolean => peers.get(id)?.port === other.port;

const datagram = (to: Address) => ({ to, bytes: new Uint8Array(1) });
const block = (receiveFrom: readonly number[], sendTo: readonly number[]) =>
  ({ kind: "block", receiveFrom, sendTo }) as const;

test("datagrams to a blocked peer are dropped, and all others are sent", () => {
  const filter = new LinkFilter(isAddressOf);
  filter.apply(block([], [2]));
  const passed = filter.filterOutgoing([
    datagram(address(2)),
    datagram(address(3)),
    datagram(client),
  ]);
  expect(passed.map(({ to }) => to)).toEqual([address(3), client]);
});

test("datagrams from a blocked peer are dropped, and all others are accepted", () => {
  const filter = new LinkFilter(isAddressOf);
  filter.apply(block([2], []));
  expect([2, 3].map((id) => filter.acceptsFrom(address(id)))).toEqual([false, true]);
  expect(filter.acceptsFrom(client)).toBe(true);
});

test("each direction is blocked separately, and a new message replaces the previous one", () => {
  const filter = new LinkFilter(isAddressOf);
  filter.apply(block([2], []));
  expect(filter.filterOutgoing([datagram(address(2))])).toHaveLength(1);
  filter.apply(block([], []));
  expect(filter.acceptsFrom(address(2))).toBe(true);
});

test("malformed messages are rejected", () => {
  expect(isBlockedLinks(block([1], [2]))).toBe(true);
  for (const other of [null, "block", {}, { kind: "block", receiveFrom: [1] }, { kind: "stop" }]) {
    expect(isBlockedLinks(other)).toBe(false);
  }
});
