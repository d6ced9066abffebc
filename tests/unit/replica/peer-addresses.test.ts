/** Tests which addresses a server uses to reach its peers. */

import { describe, expect, test } from "bun:test";
import { type Address, formatAddress } from "../../../src/base/address.ts";
import { must } from "../../../src/base/assert.ts";
import { millis, nodeId } from "../../../src/base/ids.ts";
import type { NodeEvent } from "../../../src/base/node-event.ts";
import { type AddressSettings, PeerAddresses } from "../../../src/replica/peer-addresses.ts";

const [one, two] = [nodeId(1), nodeId(2)];
const at = (host: string): Address => ({ host, port: 7101 });

const events: NodeEvent[] = [];

function addressesOfTwo(
  options: Partial<AddressSettings> & { readonly logged?: string; readonly configured?: string },
) {
  const { logged, configured, ...settings } = options;
  const peers = new Map(configured === undefined ? [] : [[two, at(configured)]]);
  const addresses = new PeerAddresses({ me: one, addresses: peers, ...settings }, (event) =>
    events.push(event),
  );
  const address = logged === undefined ? null : at(logged);
  addresses.setMembers(new Map([[two, { id: two, address, incarnation: 5 }]]));
  addresses.advanceTo(millis(0));
  return addresses;
}

const targets = (addresses: PeerAddresses): readonly string[] =>
  addresses.targetsOf(two).map(formatAddress);

describe("datagrams for a silent peer are sent to", () => {
  test("its addresses from the log, the settings and --join", () => {
    const joinAddresses = [at("10.0.0.3"), at("10.0.0.2")];
    const addresses = addressesOfTwo({ logged: "10.0.0.1", configured: "10.0.0.2", joinAddresses });
    expect(targets(addresses)).toEqual(["10.0.0.1:7101", "10.0.0.2:7101", "10.0.0.3:7101"]);
  });

  test("every address that its host name currently resolves to", () => {
    const names = new Map([["db-2", ["10.0.0.1", "10.0.0.2"]]]);
    const resolveHost = (host: string) => names.get(host) ?? [];
    const addresses = addressesOfTwo({ logged: "db-2", resolveHost });
    expect(targets(addresses)).toEqual(["10.0.0.1:7101", "10.0.0.2:7101"]);
    names.set("db-2", ["10.0.0.9"]);
    expect(targets(addresses)).toEqual(["10.0.0.9:7101"]);
    names.set("db-2", []);
    expect(targets(addresses)).toEqual([]);
  });
});

test("datagrams for a responsive peer go only to its source address, until it falls silent", () => {
  const addresses = addressesOfTwo({ logged: "10.0.0.1", configured: "10.0.0.2" });
  addresses.onDatagram(two, at("10.0.0.2"));
  expect(targets(addresses)).toEqual(["10.0.0.2:7101"]);
  addresses.advanceTo(millis(499));
  expect(targets(addresses)).toEqual(["10.0.0.2:7101"]);
  addresses.advanceTo(millis(500));
  expect(targets(addresses)).toEqual(["10.0.0.1:7101", "10.0.0.2:7101"]);
});

test("if a peer sends from many addresses, datagrams go to at most four of them", () => {
  const addresses = addressesOfTwo({ logged: "10.0.0.1" });
  addresses.onDatagram(two, at("10.0.0.1"));
  for (let host = 1; host <= 50; host++) addresses.onDatagram(two, at(`10.66.0.${host}`));
  expect(targets(addresses)).toHaveLength(4);
  expect(targets(addresses)).toContain("10.0.0.1:7101");
});

test("a peer that has moved is reached at its new address even if that address is not configured anywhere", () => {
  const addresses = addressesOfTwo({ logged: "10.0.0.1", configured: "10.0.0.2" });
  addresses.onDatagram(two, at("10.66.0.1"));
  expect(targets(addresses)).toEqual(["10.66.0.1:7101"]);
});

test("a membership change does not interrupt traffic to a peer that has moved", () => {
  const addresses = addressesOfTwo({ logged: "10.0.0.1" });
  addresses.onDatagram(two, at("10.0.0.9"));
  addresses.setMembers(new Map([[two, { id: two, address: at("10.0.0.1"), incarnation: 5 }]]));
  expect(targets(addresses)).toContain("10.0.0.9:7101");
});

test("an announced address is confirmed once the peer responds from it", () => {
  const addresses = addressesOfTwo({ logged: "10.0.0.1" });
  addresses.onDatagram(two, at("10.0.0.1"));
  expect(addresses.confirm(two, at("10.0.0.2"))).toBe(false);
  expect(targets(addresses)).toEqual(["10.0.0.1:7101", "10.0.0.2:7101"]);
  addresses.onDatagram(two, at("10.0.0.2"));
  expect(addresses.confirm(two, at("10.0.0.2"))).toBe(true);
});

test("the addresses that are tried for a silent peer are logged once, and again when they change", () => {
  const names = new Map([["db-2", "10.0.0.2"]]);
  const resolveHost = (host: string) => [names.get(host) ?? host];
  const addresses = addressesOfTwo({ logged: "10.0.0.1", configured: "db-2", resolveHost });
  const logged = (): string | undefined => {
    events.length = 0;
    targets(addresses);
    return events[0]?.text;
  };
  expect(logged()).toBe("n1 is trying several addresses for n2: 10.0.0.1:7101, 10.0.0.2:7101");
  expect(logged()).toBeUndefined();
  names.set("db-2", "10.0.0.3");
  expect(must(logged(), "the new address is logged")).toContain("10.0.0.3");
});

test("an address belongs to a peer if it appears in the log, the settings or the peer's recent datagrams", () => {
  const resolveHost = (host: string) => (host === "db-2" ? ["10.0.0.1"] : [host]);
  const addresses = addressesOfTwo({ logged: "db-2", configured: "10.0.0.2", resolveHost });
  addresses.onDatagram(two, at("10.0.0.3"));
  const isOurs = (host: string, port = 7101) => addresses.isAddressOf(two, { host, port });
  expect(["10.0.0.1", "10.0.0.2", "10.0.0.3"].map((host) => isOurs(host))).toEqual([
    ...[true, true, true],
  ]);
  expect(isOurs("10.0.0.4")).toBe(false);
  expect(isOurs("10.0.0.1", 7102)).toBe(false);
  addresses.advanceTo(millis(500));
  expect(isOurs("10.0.0.3")).toBe(false);
});
