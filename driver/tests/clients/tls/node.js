// ioredis and node-redis, as tls.py wants them.
import { readFileSync } from "node:fs";
import { text } from "node:stream/consumers";
import Redis from "ioredis";
import { createClient, createCluster } from "redis";

const [library, mode, url, ...files] = process.argv.slice(2);
const [ca, cert, key] = files.map((file) => readFileSync(file));
const tls = { ca, cert, key };
const socket = { ...tls, tls: true, reconnectStrategy: false };

const client = await {
  "ioredis plain": () => new Redis(url, { tls, retryStrategy: null }),
  "ioredis cluster": () => new Redis.Cluster([url], { redisOptions: { tls }, clusterRetryStrategy: null }),
  "node-redis plain": () => createClient({ url, socket }).connect(),
  "node-redis cluster": () => createCluster({ rootNodes: [{ url }], defaults: { socket } }).connect(),
}[`${library} ${mode}`]();
await client.set("key", await text(process.stdin));
process.stdout.write(await client.get("key"), () => process.exit(0));
