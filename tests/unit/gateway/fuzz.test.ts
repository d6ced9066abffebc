/**
 * Runs a small sample of `bun run verify fuzz` on the input that etcd clients send: HPACK, HTTP/2
 * and requests.
 */
import { testTargets } from "../../support/fuzz/sample.ts";
import { hpack, http2, requests } from "../../support/fuzz/targets/etcd.ts";

testTargets([hpack, 300], [http2, 200], [requests, 300]);
