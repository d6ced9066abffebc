/**
 * The scenarios for docs/operations/deploying.md and the guides that continue it. Each machine is a
 * container with systemd and an SSH server: `db-N` has the address 10.0.0.N.
 */
import { version } from "../../../package.json";
import { sectionOf } from "../../shared/manual.ts";
import {
  createSecret,
  fromManual,
  ignoringFailures,
  type Scenario,
  type Step,
  step,
} from "./steps.ts";

const install = fromManual("operations/deploying.md#Install");

const createMachines = (ids: string): Step =>
  step(
    `create the machines ${ids}`,
    `podman network exists machines || podman network create --subnet 10.0.0.0/24 --gateway 10.0.0.254 machines
    for id in ${ids}; do
      # systemd needs SYS_ADMIN for the mount namespaces with which the units protect the system.
      podman run --detach --replace --name db-$id --hostname db-$id --network machines --ip 10.0.0.$id \\
        --mac-address 02:00:00:00:00:0$id --memory 1g --systemd always --cap-add SYS_ADMIN,SYS_CHROOT,AUDIT_WRITE machine /lib/systemd/systemd
    done
    for id in ${ids}; do eventually db-$id ssh db-$id hostname; done`,
  );

const writeEverywhere = (ids: string, value: string): Step =>
  step(
    "write from every machine",
    `for id in ${ids}; do
      ssh db-$id rusty-boat client put from/$id ${value} --secret-file /etc/rusty-boat/secret --timeout 60s
      prints ${value} rusty-boat client get from/$id
    done
    prints blue rusty-boat client get color`,
  );

const backupService = fromManual("deploy/backup.md#With systemd", 1);

const cluster: Scenario = {
  title: "systemd: a cluster with a backup",
  steps: [
    createMachines("1 2 3 4 5"),
    createSecret,
    install,
    writeEverywhere("1 2 3", "first"),
    step(
      "reboot each machine, and kill each node",
      `for id in 1 2 3; do
        podman stop db-$id
        rusty-boat client put without db-$id
        podman start db-$id
        eventually "" ssh db-$id curl -fs http://127.0.0.1:7100/readyz
        ssh db-$id 'kill -KILL $(systemctl show --property MainPID --value rusty-boat)'
        eventually NRestarts=1 ssh db-$id systemctl show rusty-boat
        eventually "" ssh db-$id curl -fs http://127.0.0.1:7100/readyz
      done`,
    ),
    step(
      "the unit lets a new node notice that it has another machine's ID",
      `ssh db-3 'systemctl stop rusty-boat; mv /var/lib/rusty-boat /var/lib/kept
        echo RUSTY_BOAT_ID=2 >> /etc/rusty-boat/node.env; systemctl start rusty-boat'
      eventually wrong-id ssh db-3 journalctl --unit rusty-boat
      ssh db-3 'systemctl stop rusty-boat; rm -r /var/lib/rusty-boat; mv /var/lib/kept /var/lib/rusty-boat
        sed -i /RUSTY_BOAT_ID=2/d /etc/rusty-boat/node.env; systemctl start rusty-boat'
      eventually "" ssh db-3 curl -fs http://127.0.0.1:7100/readyz`,
    ),
    step(
      "create a named key",
      "(umask 077; rusty-boat cluster key create app --read last --wide-prefixes > app.key)",
    ),
    fromManual("deploy/backup.md#With systemd", 0),
    step(
      `${backupService.title}, on db-5`,
      `tar -c rusty-boat operator-secret docs/deploy | ssh db-5 'tar -x; mv rusty-boat /usr/local/bin; useradd --system rusty-boat'
      ssh db-5 sh -e <<'END'\n${backupService.commands}END
      eventually "rusty_boat_backup_lag_seconds 0" ssh db-5 curl -fs http://127.0.0.1:7099/metrics`,
    ),
    fromManual("operations/backup.md#Backup"),
    fromManual("operations/restoring.md#Get a deleted key back"),
    step(
      "wait for the backup",
      `rusty-boat client put last write
      eventually "1 unchanged" rusty-boat cluster restore backups --prefix last --dry-run`,
    ),
    step("lose all three machines", "podman rm --force --time 0 db-1 db-2 db-3"),
    createMachines("1 2 3"),
    install,
    // The backup process may already have exited, because it rejects the new, empty cluster.
    ignoringFailures(fromManual("operations/restoring.md#Restore a lost cluster", 0)),
    step(
      "the restored cluster has the data, and the backup service resumes",
      `prints first rusty-boat client get from/3
      prints write rusty-boat client get last --secret-file app.key
      eventually "rusty_boat_backup_lag_seconds 0" ssh db-5 curl -fs http://127.0.0.1:7099/metrics`,
    ),
    step(
      "lose the disk of db-2",
      "ssh db-2 'systemctl stop rusty-boat; rm -r /var/lib/rusty-boat; systemctl start rusty-boat'",
    ),
    fromManual("operations/lost-node.md#Replace a node"),
    writeEverywhere("1 3 4", "second"),
    fromManual("operations/memory.md"),
    step("lose all machines but db-3", "podman rm --force --time 0 db-1 db-2 db-4"),
    createMachines("1 2"),
    fromManual("operations/disaster-recovery.md#Lost majority"),
    writeEverywhere("1 2 3", "third"),
  ],
};

const upgrade: Scenario = {
  title: "systemd: an upgrade from the last release",
  steps: [
    createMachines("1 2 3"),
    step("use the last release", 'mv rusty-boat new; cp "$OLD_EXECUTABLE" rusty-boat'),
    createSecret,
    install,
    step("use the new release", "mv new rusty-boat"),
    fromManual("operations/upgrading.md#Replace the executable"),
    fromManual("operations/upgrading.md#Raise the feature level"),
    step(
      "every node runs the new release",
      `eventually 3 sh -c "rusty-boat cluster status | grep -c '^node[123] .* ${version} '"`,
    ),
    writeEverywhere("1 2 3", "upgraded"),
  ],
};

const growing = "operations/growing.md";
const startCommands = sectionOf(growing).match(/(?<=^ {4})rusty-boat node .*/gm) ?? [];

const growth: Scenario = {
  title: "Machines: growing from one node",
  steps: [
    createMachines("1 2 3"),
    step(
      "copy the executable and a secret",
      `(umask 077; echo "peer:$(openssl rand -hex 32)" > secret)
      for id in 1 2 3; do tar -c rusty-boat secret | ssh db-$id 'tar -x; mv rusty-boat /usr/local/bin'; done
      export RUSTY_BOAT_NODES=db-1:7101 RUSTY_BOAT_SECRET_FILE=secret`,
    ),
    step(
      "run the first node alone, and stop it",
      `ssh db-1 'rusty-boat node --id 1 --listen 10.0.0.1:7101 --secret-file secret & node=$!
        rusty-boat client put color blue --nodes 10.0.0.1:7101 --secret-file secret --timeout 60s
        kill $node; wait $node'`,
    ),
    ...startCommands.map((command, index) =>
      step(`${growing}, on db-${index + 1}`, `ssh db-${index + 1} '${command}' &`),
    ),
    step(
      "all nodes become voters",
      `eventually '"voters":[1,2,3]' rusty-boat cluster status --json
      for id in 1 2 3; do ssh db-$id rusty-boat client put from db-$id --nodes db-$id:7101 --secret-file secret; done`,
    ),
  ],
};

export const machineScenarios: readonly Scenario[] = [cluster, upgrade, growth];
