/**
 * The `verify platforms` checks that run the smoke test (job.ts) on different runtimes, other
 * builds of the executable, and unusually configured machines.
 */
import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { devDependencies, version } from "../../../package.json";
import { currentPlatform } from "../../../src/platform/run-executable.js";
import { compileExecutable, type Platform } from "../../build/compile.ts";
import { checkSignature } from "../../build/mac-signature.ts";
import {
  installConda,
  installForeignNode,
  installNode,
  installOnce,
  installPackages,
  unpackDebian,
} from "../../shared/installs.ts";
import { temporaryFolder } from "../../shared/leftovers.ts";
import { Program } from "../../shared/processes.ts";
import { executable, output } from "../../shared/programs.ts";
import { installPackage, type Machine, type Row, runJob, startOn } from "./job.ts";

export const launcher = "node_modules/rusty-boat/launcher.js";

const runtimeRow = (title: string, install: () => Promise<readonly string[]>): Row => ({
  title,
  async install() {
    const runtime = await install();
    return async ({ tarball, basePort }) => {
      const folder = await installPackage(tarball, { [currentPlatform()]: executable });
      await runJob({ folder, executable: [...runtime, launcher], runtimes: [runtime] }, basePort);
    };
  },
});

/** Installs Bun for another platform from its official npm package, and returns its path. */
export async function installBun(platform: Platform): Promise<string> {
  const name = `@oven/bun-${platform.replace("win32", "windows").replace("arm64", "aarch64")}`;
  const modules = await installPackages([`${name}@${devDependencies.bun}`], { isForeign: true });
  return join(modules, name, "bin", platform.startsWith("win32") ? "bun.exe" : "bun");
}

export async function compileFor(platform: Platform, bun: string): Promise<string> {
  const file = join(temporaryFolder(), `rusty-boat${platform.startsWith("win32") ? ".exe" : ""}`);
  assert.equal(await compileExecutable(file, platform, bun), null);
  return file;
}

const unshare = ["unshare", "--map-root-user", "--mount", "--net"];

/** Throws if the current user cannot create namespaces. */
export const needNamespaces = (): Promise<string> =>
  output([...unshare, "ip", "link", "set", "lo", "up"]);

/**
 * Creates namespaces and runs a setup script in them. Returns the command prefix for running a
 * program there, which is valid until the current check ends.
 */
export async function createNamespaces(folder: string, script: string): Promise<readonly string[]> {
  const lines = `ip link set lo up\n${script}\necho ready\nexec sleep infinity`;
  const { child } = await new Program(folder, [...unshare, "sh", "-ec", lines]).printed(/^ready/m);
  const kinds = ["--user", "--preserve-credentials", "--mount", "--net"];
  return ["nsenter", `--target=${child.pid}`, ...kinds, "--wd"];
}

const installTools = (): Promise<string> =>
  unpackDebian("qemu-musl", { architecture: "amd64", packages: ["qemu-user", "musl"] });

/** Stubs for the glibc symbols that the static libstdc++ needs and musl does not provide. */
const glibcFunctions = `
  char __libc_single_threaded;
  void *__dso_handle = &__dso_handle;
  long random(void);
  int vsprintf(char *, const char *, __builtin_va_list);
  unsigned arc4random(void) { return random(); }
  int _dl_find_object(void *address, void *result) { return -1; }
  int __cxa_thread_atexit_impl(void *destructor, void *object, void *library) { return 0; }
  long strftime_l(char *, long, const char *, void *, void *);
  long __strftime_l(char *text, long size, const char *format, void *time, void *locale) {
    return strftime_l(text, size, format, time, locale);
  }
  int __sprintf_chk(char *text, int flag, long size, const char *format, ...) {
    __builtin_va_list values;
    __builtin_va_start(values, format);
    return vsprintf(text, format, values);
  }`;

/**
 * Builds a libstdc++ for musl, which Debian does not ship, from the parts of the static library
 * that Bun uses. Returns the folder that contains it.
 */
const linkLibstdcxx = (bun: string, libc: string): Promise<string> =>
  installOnce(`musl-libstdc++-${devDependencies.bun}`, "g++", async (folder) => {
    mkdirSync(folder);
    writeFileSync(join(folder, "glibc.c"), glibcFunctions);
    const symbols = await output(["nm", "--dynamic", "--undefined-only", bun]);
    const used = symbols.match(/\b(_Z|__cxa_(bad|dem|guard|pure|thread)|__dynamic)\w*/g) ?? [];
    const archives = ["stdc++", "gcc_eh", "gcc"].map(async (name) =>
      (await output(["gcc", `-print-file-name=lib${name}.a`])).trim(),
    );
    await output([
      ...["gcc", "-shared", "-fPIC", "-nostdlib", "-o", join(folder, "libstdc++.so.6")],
      ...[...used, "_ZTVN10__cxxabiv121__vmi_class_type_infoE"].flatMap((name) => ["-u", name]),
      ...[join(folder, "glibc.c"), ...(await Promise.all(archives)), libc],
    ]);
  });

const muslRow: Row = {
  title: "musl: the executable, Bun",
  async install() {
    await needNamespaces();
    const libc = join(await installTools(), "usr/lib/x86_64-linux-musl/libc.so");
    const bun = await installBun("linux-x64-musl");
    const libraries = await linkLibstdcxx(bun, libc);
    return async ({ tarball, basePort }) => {
      const folder = await installPackage(tarball);
      // The executables refer to the musl loader by absolute path, so overlay it onto /usr/lib.
      const script = `mkdir lib; ln -s ${libc} lib/ld-musl-x86_64.so.1
        mount -t overlay overlay -o lowerdir=${folder}/lib:/usr/lib /usr/lib`;
      const prefix = [...(await createNamespaces(folder, script))];
      const withLibraries = ["env", `LD_LIBRARY_PATH=${libraries}`];
      const file = await compileFor("linux-x64-musl", bun);
      const programs = { executable: [file], runtimes: [[bun]] };
      await runJob({ folder, prefix: [...prefix, ...withLibraries], ...programs }, basePort);
    };
  },
};

const arm64Row: Row = {
  title: "arm64 in qemu: the executable, Node.js",
  async install() {
    const qemu = join(await installTools(), "usr/bin/qemu-aarch64");
    const wanted = {
      architecture: "arm64",
      packages: ["libstdc++6", "libatomic1"],
      withDependencies: true,
    } as const;
    const root = await unpackDebian("libraries-arm64", wanted);
    const node = await installForeignNode("linux-arm64");
    const bun = await installBun("linux-arm64");
    return async ({ tarball, basePort }) => {
      const machine = {
        ...{ folder: await installPackage(tarball), prefix: [qemu, "-L", root], isEmulated: true },
        executable: [await compileFor("linux-arm64", bun)],
        runtimes: [[join(node, "node")]],
      };
      await runJob(machine, basePort);
    };
  },
};

/**
 * Returns a check for an unusual machine. `prepare` returns the settings that differ from this one.
 */
const unusualRow = (
  title: string,
  prepare: (folder: string) => Promise<Partial<Machine>>,
  install: () => Promise<unknown> = needNamespaces,
): Row => ({
  title: `${title}: the executable, Node.js, Bun`,
  async install() {
    await install();
    const runtimes = [[await installNode()], [process.execPath]];
    return async ({ tarball, basePort }) => {
      const folder = await installPackage(tarball);
      const machine = { folder, executable: [executable], runtimes, ...(await prepare(folder)) };
      assert.match(await startOn(machine, [executable, "--version"]).output(), RegExp(version));
      await runJob(machine, basePort);
    };
  },
});

const hosts = ["a.test", "b.test", "c.test"];
const withNames = (address: string): string =>
  `echo '${address} localhost ${hosts.join(" ")}' > hosts; mount --bind hosts /etc/hosts`;

/** A C wrapper that runs its arguments with `statx` blocked, like an old seccomp profile does. */
const withoutStatx = `
  #include <errno.h>
  #include <linux/filter.h>
  #include <linux/seccomp.h>
  #include <sys/prctl.h>
  #include <sys/syscall.h>
  #include <unistd.h>
  int main(int count, char **words) {
    struct sock_filter steps[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_statx, 0, 1),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | ENOSYS),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = { 4, steps };
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter)) return 126;
    execvp(words[1], words + 1);
    return 127;
  }`;

const buildWithoutStatx = async (): Promise<string> => {
  const built = await installOnce("without-statx", "gcc", async (folder) => {
    mkdirSync(folder);
    writeFileSync(join(folder, "main.c"), withoutStatx);
    await output(["gcc", "-o", join(folder, "run"), join(folder, "main.c")]);
  });
  return join(built, "run");
};

/** Nothing can be run for macOS, so this only checks what macOS requires of the signatures. */
const macRow: Row = {
  title: "macOS: the code signatures",
  async install() {
    const [x64, arm64] = [await installBun("darwin-x64"), await installBun("darwin-arm64")];
    const stateOf = (file: string): string => checkSignature(readFileSync(file));
    return async () => {
      assert.deepEqual([stateOf(x64), stateOf(arm64)], ["valid", "valid"], "Bun's own signatures");
      assert.notEqual(stateOf(await compileFor("darwin-x64", x64)), "invalid");
      assert.equal(stateOf(await compileFor("darwin-arm64", arm64)), "valid");
    };
  },
};

export const machineRows: readonly Row[] = [
  runtimeRow("Node.js", async () => [await installNode()]),
  runtimeRow("Bun", async () => [process.execPath]),
  runtimeRow("Deno", async () => [
    join(await installConda("deno", ["deno"]), "bin", "deno"),
    "run",
    "-A",
  ]),
  unusualRow("only IPv6", async (folder) => ({
    hosts,
    prefix: await createNamespaces(
      folder,
      `ip address del 127.0.0.1/8 dev lo; ${withNames("::1")}`,
    ),
  })),
  unusualRow("only IPv4, with names for a second address", async (folder) => ({
    hosts,
    prefix: await createNamespaces(
      folder,
      `ip address del ::1/128 dev lo; ${withNames("127.0.1.1")}`,
    ),
  })),
  unusualRow("a read-only root, no HOME", async (folder) => {
    const script = `mount --bind . .; mount -t tmpfs none /var/tmp; cd ${folder}; mount -o remount,bind,ro /`;
    return { prefix: [...(await createNamespaces(folder, script)), "env", "--unset=HOME"] };
  }),
  unusualRow("no statx", async () => ({ prefix: [await buildWithoutStatx()] }), buildWithoutStatx),
  muslRow,
  arm64Row,
  macRow,
];
