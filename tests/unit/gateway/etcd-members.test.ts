/**
 * Tests the client URLs in `member list`. A client that replaces its endpoints with the voters'
 * URLs must still have a working endpoint.
 */
import { afterEach, expect, test } from "bun:test";
import { parseAddress } from "../../../src/base/address.ts";
import {
  clientUrlsType,
  defaultClientUrls,
} from "../../../src/cli/commands/cluster/client-urls.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { listMembers, MemberView, memberIds } from "../../../src/gateway/etcd/members.ts";
import { restoreStubs, stubTime } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const remote = '(1 "10.0.0.1:7101") (2 "10.0.0.2:7101") (3 "10.0.0.3:7101")';
const local = '(1 "127.0.0.1:7101") (2 "127.0.0.1:7102") (3 "127.0.0.1:7103")';
const both = '(1 "http://a:1") (2 "http://b:2")';
const wildcards = '(1 "http://0.0.0.0:1") (2 "http://[::]:2")';

/**
 * Returns the client URLs that are listed for the three members, without the scheme and with "-"
 * for no URL. Node 3 is a learner.
 */
function list(announced: string, asked: string, options: object = {}): string {
  const { addresses, ...server } = { addresses: remote, id: 1, isNode: true, urls: [], ...options };
  const status = parseNodeStatus(`(node 1 (role leader) (term 1) (commit 1) (log (last 1))
    (members (voters 1 2) (learners 3)) (addresses ${addresses}) (client-urls ${announced}))`)!;
  return listMembers(status, server, `http://${asked}`)
    .map(({ clientURLs }) => clientURLs.join().replaceAll("http://", "") || "-")
    .join(" ");
}

test.each([
  ["a member without a gateway has no URL", list(both, "a:1"), "a:1 b:2 -"],
  ["a proxy's URL is added", list(both, "proxy:9"), "a:1,proxy:9 b:2 -"],
  ["a proxy without a port gets the default port", list(both, "proxy"), "a:1,proxy:80 b:2 -"],
  [
    "a proxy is not added if the flag is set",
    list(both, "proxy:9", { urls: ["http://a:1"] }),
    "a:1 b:2 -",
  ],
  ["an authority that belongs to another member changes nothing", list(both, "b:2"), "a:1 b:2 -"],
  ["an authority that is not an address is ignored", list(both, "#initially=[a:1]"), "a:1 b:2 -"],
  [
    "a loopback name replaces the gateway's own URL",
    list(both, "localhost:1"),
    "localhost:1 b:2 -",
  ],
  ["a wildcard host is replaced by the node's host", list(wildcards, "db:1"), "db:1 10.0.0.2:2 -"],
  [
    "on a single machine, a wildcard host is replaced by the requested host",
    list(wildcards, "db:1", { addresses: local }),
    "db:1 db:2 -",
  ],
  ["a learner keeps its URL", list(`${both} (3 "http://c:3")`, "c:3", { id: 3 }), "a:1 b:2 c:3"],
  [
    "if only a learner has a URL, it is also listed for a voter",
    list('(3 "http://c:3")', "c:3", { id: 3 }),
    "c:3 - c:3",
  ],
  [
    "the URL of a node that is not a member is still listed",
    list(both, "d:4", { id: 4 }),
    "a:1,d:4 b:2 -",
  ],
  ["a standalone gateway is listed once", list("", "g:1", { id: 2, isNode: false }), "- g:1 -"],
  [
    "a standalone gateway does not replace a node's URL",
    list(both, "localhost:1", { isNode: false }),
    "a:1,localhost:1 b:2 -",
  ],
  [
    "standalone gateways list each other if the flag is set",
    list("", "g:1", { isNode: false, urls: ["http://g:1", "http://h:1"] }),
    "g:1,h:1 - -",
  ],
])("client URLs in the member list: %s", (_, listed, expected) => {
  expect(listed).toBe(expected);
});

test.each([
  ["10.0.0.9:2379", "db-1", "http://10.0.0.9:2379"],
  ["0.0.0.0:2379", "db-1", "http://db-1:2379"],
  ["[::]:2379", "fd00::1", "http://[fd00::1]:2379"],
  ["0.0.0.0:2379", "127.0.0.1", "http://0.0.0.0:2379"],
])(
  "a gateway that listens on %s and belongs to a node at %s advertises %s",
  (address, nodeHost, url) => {
    const listen = parseAddress(address)!;
    expect(defaultClientUrls({ listen, nodeHost, certificate: null })).toEqual([url]);
  },
);

test("--etcd-advertise accepts only URLs with a scheme, a reachable host and a port", () => {
  const { parse } = clientUrlsType;
  expect(parse("https://a:1/, http://[::1]:2")).toEqual(["https://a:1", "http://[::1]:2"]);
  const tooMany = Array.from({ length: 17 }, (_, at) => `http://a:${at + 1}`).join();
  const invalid = ["", "a:1", "http://a", "http://a:0", "http://a:1/v3", "http://0.0.0.0:1"];
  for (const text of [...invalid, tooMany, `http://${"a".repeat(900)}:1`])
    expect([text, parse(text)]).toEqual([text, null]);
});

test("members are listed in order of ID", () => {
  expect(memberIds({ members: { voters: [2, 10], outgoing: [2, 9], learners: [1] } })).toEqual([
    1, 2, 9, 10,
  ]);
});

test("each call to isAliveLater checks the node again", async () => {
  const time = stubTime();
  const schedule = setTimeout.getMockImplementation();
  setTimeout.mockImplementation((...given) => Object.assign(schedule(...given), { unref() {} }));
  const view = new MemberView({}, () => [], { node: null, urls: [] });
  for (const isAlive of [true, false, true]) {
    view.isAlive = async () => isAlive;
    expect(await time.finish(view.isAliveLater())).toBe(isAlive);
  }
});
