/**
 * `bun run verify etcd-node-client`: runs the etcd3 npm package's test suite against rusty-boat.
 */

import { cpSync, existsSync, mkdirSync } from "node:fs";
import { dirname, join } from "node:path";
import { parseCommandLine, text } from "../shared/command-line.ts";
import { type TlsFiles, withRustyBoat } from "../shared/etcd-servers.ts";
import { cache, etcdVersion } from "../shared/go-programs.ts";
import { buildExecutable, output, say } from "../shared/programs.ts";

const { flags } = parseCommandLine({
  name: "verify etcd-node-client",
  description: `Runs the tests of the npm package etcd3, a client of etcd, on a cluster of three nodes with TLS. Needs Node.js,
npm and OpenSSL. Exit code 1: a test fails.`,
  flags: { only: text("REGEXP", "only the tests whose names match", ".") },
});

/** The last version of etcd3 whose package includes its tests. */
const version = "1.0.2";
const packages = [
  ...[`etcd3@${version}`, "@grpc/grpc-js@1.8.22", "mocha@10.2.0", "sinon@9.2.4"],
  ...["chai@4.3.7", "chai-as-promised@7.1.1", "chai-subset@1.6.0"],
];

const folder = join(cache, `etcd3-${version}`);
const mocha = join(folder, "node_modules", ".bin", "mocha");
const client = join(folder, "node_modules", "etcd3");
const tests = join(client, "lib", "src", "test");

async function installTests(): Promise<void> {
  if (!existsSync(mocha)) {
    say(`installing etcd3 ${version} in ${folder}`);
    await output(["npm", "install", "--prefix", folder, "--ignore-scripts", ...packages]);
  }
  // The tests use a copy of the client one folder deeper, which also needs the proto files.
  cpSync(join(client, "proto"), join(client, "lib", "proto"), { recursive: true });
}

/** Creates the certificate and key that the tests expect but the package does not include. */
async function createCertificate(): Promise<TlsFiles> {
  const certificate = join(tests, "certs", "certs", "etcd0.localhost.crt");
  const key = join(tests, "certs", "private", "etcd0.localhost.key");
  for (const file of [certificate, key]) mkdirSync(dirname(file), { recursive: true });
  await output([
    ...["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost"],
    ...["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate],
  ]);
  cpSync(certificate, join(dirname(certificate), "ca.crt"));
  return { certificate, key };
}

async function main(): Promise<void> {
  const missing = ["node", "npm", "openssl"].find((program) => Bun.which(program) === null);
  if (missing !== undefined) return say(`skipped: ${missing} is not installed`);
  await buildExecutable();
  await installTests();
  const words = [
    ...[mocha, "--require", "./_setup.js", "--timeout", "10s", "--exit", "*.test.js"],
    ...["--grep", flags.only],
  ];
  const exit = await withRustyBoat(3, { tls: await createCertificate() })((address) => {
    const env = { ...process.env, ETCD_ADDR: address, ETCD_VERSION: etcdVersion };
    return Bun.spawn(words, { cwd: tests, env, stdout: "inherit", stderr: "inherit" }).exited;
  });
  process.exitCode = exit === 0 ? 0 : 1;
}

await main();
