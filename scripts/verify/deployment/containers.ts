/** The scenarios for the guides in docs/deploy: single containers, and Compose. */
import { blocksIn } from "../../shared/manual.ts";
import { createSecret, fromManual, type Scenario, type Step, step } from "./steps.ts";

const guide = (place: string, block?: number): Step => fromManual(`deploy/${place}`, block);

const oneNode = guide("docker.md#One node", 0);

/** Starts a scenario with the image and the secret from the guide's first commands. */
const imageAndSecret = [
  createSecret,
  oneNode,
  step("remove that node", "docker rm --force --time 0 boat"),
];

const writeEverywhere = (value: string): Step =>
  step(
    "write from every node's container",
    `for node in node1 node2 node3; do
      docker compose exec $node rusty-boat client put from/$node ${value} --timeout 60s
      prints ${value} docker compose exec node1 rusty-boat client get from/$node
    done
    prints blue docker compose exec node2 rusty-boat client get color`,
  );

const singleContainers: Scenario = {
  title: "Docker: one node, and its web UI",
  steps: [
    createSecret,
    guide("docker.md#One node"),
    step(
      "write and read a large value from the host",
      `client() { rusty-boat client "$@" --nodes 127.0.0.1:7101 --secret-file client.key; }
      large=$(seq -s, 15000)
      client put large $large
      prints $large client get large
      prints "of the container's 1 GiB" docker logs boat`,
    ),
    guide("docker.md#The web UI and metrics"),
    step(
      "load the web UI and the metrics",
      `get() { curl -fsS --cacert boat.crt -H "Authorization: Bearer $(cat client.key)" https://localhost:7100$1; }
      eventually "<title>" get /
      eventually "rusty_boat_has_leader" get /metrics
      prints blue client get color
      docker stop boat
      prints 0 docker wait boat`,
    ),
    step(
      "a node that listens only on loopback, with too little memory, says so",
      `docker run --detach --name hidden --memory 256m rusty-boat:local node --id 1 --insecure --memory-max 2GiB
      eventually "only on loopback" docker logs hidden
      prints "exceeds" docker logs hidden`,
    ),
  ],
};

const embedded: Scenario = {
  title: "Compose: an application with an embedded node",
  steps: [
    guide("compose.md#An application with an embedded node"),
    step(
      "stop, recreate and kill the container",
      `export COMPOSE_FILE=docs/deploy/compose-embedded.yaml
      visit() { curl -fsS http://127.0.0.1:3001; }
      visits=$(visit | cut -d' ' -f2)
      docker compose stop
      prints "Exited (0)" docker ps --all
      docker compose down; docker compose up --detach
      eventually "visit " visit; prints "visit $((visits + 2))" visit
      docker compose kill; docker compose up --detach --force-recreate
      eventually "visit " visit; prints "visit $((visits + 4))" visit`,
    ),
  ],
};

const [replacement] = blocksIn("deploy/compose.md#Replacing a node", "yaml");

const cluster: Scenario = {
  title: "Compose: a cluster with an application and a backup",
  steps: [
    ...imageAndSecret,
    step(
      "give the secret another owner, and the mode of a Windows drive",
      "chown 4321 secret; chmod 777 secret",
    ),
    guide("compose.md#Three nodes"),
    writeEverywhere("first"),
    guide("compose.md#An application beside the cluster"),
    guide("backup.md#With Compose", 0),
    step(
      "stop and recreate each node, while the application writes",
      `visit() { curl -fsS http://127.0.0.1:3000; }
      visits=$(visit | cut -d' ' -f2)
      for node in node1 node2 node3; do
        docker compose stop $node
        prints "visit $((++visits))" visit
        docker compose up --detach --force-recreate $node
        eventually "" docker compose exec $node rusty-boat cluster doctor
      done`,
    ),
    step(
      "change the secret file while the nodes run",
      `added=peer:$(openssl rand -hex 32); echo $added >> secret
      docker compose up copy-secret
      prints $added docker compose exec node2 cat /secrets/secret`,
    ),
    step("recreate all containers", "docker compose down; docker compose up --detach"),
    writeEverywhere("second"),
    step(
      "lose the volume of node 2, and edit compose.yaml",
      `docker compose rm --stop --force node2; docker volume rm deploy_data2
      docker compose up --detach node2
      docker compose exec node1 rusty-boat client put without node2 --timeout 60s
      cp docs/deploy/compose.yaml original.yaml
      echo -n '${replacement}' > replacement.yaml
      sed -i -e '/RUSTY_BOAT_ID: 2/{r replacement.yaml' -e 'd}' docs/deploy/compose.yaml`,
    ),
    guide("compose.md#Replacing a node"),
    writeEverywhere("third"),
    step(
      "wait for the backup, and undo the edit",
      `eventually "visit " visit
      visits=$(visit | cut -d' ' -f2)
      eventually "1 unchanged" docker compose exec backup rusty-boat cluster restore /data/backups --prefix app/ --dry-run
      cp original.yaml docs/deploy/compose.yaml`,
    ),
    guide("backup.md#With Compose", 1),
    step(
      "the restored cluster has the data, and accepts the application's key",
      `prints third docker compose exec node2 rusty-boat client get from/node3
      eventually "visit " visit; prints "visit $((visits + 2))" visit
      eventually "rusty_boat_backup_lag_seconds 0" curl -fsS \\
        "http://$(docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' deploy-backup-1):7099/metrics"`,
    ),
    step(
      "the nodes' earlier files have been kept",
      `prints node1.log docker compose exec node1 sh -c 'ls /data/old-*'
      prints node4.log docker compose exec node2 sh -c 'ls /data/old-*'`,
    ),
    guide("backup.md#With Compose", 2),
  ],
};

const upgrade: Scenario = {
  title: "Compose: an upgrade from the last release",
  steps: [
    ...imageAndSecret,
    step("give the secret the owner that earlier guides asked for", "chown 10001 secret"),
    step(
      "give the nodes an image with the last release",
      `mkdir old; cp "$OLD_EXECUTABLE" old/rusty-boat
      printf 'FROM rusty-boat:local\\nCOPY rusty-boat /usr/local/bin/\\n' > old/Dockerfile
      docker build $(printf -- '-t docker.io/library/deploy-node%s ' 1 2 3) old
      export COMPOSE_FILE=docs/deploy/compose.yaml
      docker compose up --detach
      prints "$("$OLD_EXECUTABLE" --version)" docker compose exec node1 rusty-boat --version
      docker compose exec node1 rusty-boat client put color blue --nodes node1:7101 --timeout 60s`,
    ),
    guide("compose.md#Upgrading the containers"),
    step(
      "every node runs the new release",
      `for node in node1 node2 node3; do
        prints "$(rusty-boat --version)" docker compose exec $node rusty-boat --version
      done`,
    ),
    writeEverywhere("upgraded"),
  ],
};

export const containerScenarios: readonly Scenario[] = [
  singleContainers,
  embedded,
  cluster,
  upgrade,
];
