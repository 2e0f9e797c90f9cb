// The Node.js clients of failover_bugs.py: node clients.js FUNCTION buggy|fixed
const { EventEmitter, once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");

const fixed = process.argv[3] === "fixed";
const connectionString = process.env.DATABASE_URL;
const INSERT = "INSERT INTO orders DEFAULT VALUES";
const events = new EventEmitter();
const expect = (name) => once(events, name, { signal: AbortSignal.timeout(3000) });
const log = (error) => console.error("connection:", error.message);

async function repeat(attempt, pause = 200) {
  for (;;) {
    await attempt().then(() => console.log("ok"), (error) => console.log("fail", error.message));
    await sleep(pause);
  }
}

function createPool() {
  const pool = new (require("pg").Pool)({ connectionString, connectionTimeoutMillis: 3000 });
  return pool.on("error", log).on("connect", (client) => client.on("error", log));
}

const clients = {
  async drizzleBegin() {
    const { drizzle } = require("drizzle-orm/node-postgres");
    const pool = createPool();
    const place = (client) => drizzle(client).transaction((transaction) => transaction.execute(INSERT));
    const placeAndRelease = (client) => place(client).finally(() => client.release());
    await repeat(() => (fixed ? pool.connect().then(placeAndRelease) : place(pool)));
  },

  async pgListen() {
    const subscriber = require("pg-listen")({ connectionString }, fixed ? { retryTimeout: Infinity } : {});
    subscriber.events.on("error", log);
    subscriber.notifications.on("orders", () => events.emit("order"));
    await subscriber.connect();
    await subscriber.listenTo("orders");
    await repeat(() => Promise.all([expect("order"), subscriber.notify("orders", {})]));
  },

  async postgresListeners() {
    const sql = require("postgres")(connectionString);
    for (const name of ["cache", "mail"]) await sql.listen("orders", () => events.emit(name));
    await repeat(() => Promise.all([expect("cache"), expect("mail"), sql.notify("orders", "new")]));
  },

  // The attempts don't depend on the listener, so only the comparison of the channels can find this bug.
  async pgListener() {
    const { Client, Pool } = require("pg");
    const options = { connectionString, connectionTimeoutMillis: 3000, query_timeout: 3000 };
    const pool = new Pool(options).on("error", log);
    repeat(() => pool.query(INSERT));
    for (;;) {
      const listener = new Client(options).on("error", log);
      try {
        await listener.connect();
        await listener.query("LISTEN orders");
        while (fixed) await sleep(2000).then(() => listener.query("SELECT 1"));
        await once(listener, "end");
      } catch (error) {
        log(error);
      }
      listener.end();
      await sleep(500);
    }
  },

  async drizzleTransaction() {
    const pool = new (require("pg").Pool)({ connectionString }).on("error", log);
    if (fixed) pool.on("connect", (client) => client.on("error", log));
    const database = require("drizzle-orm/node-postgres").drizzle(pool);
    const order = async (transaction) => {
      await transaction.execute(require("drizzle-orm").sql.raw(INSERT));
      await sleep(200); // a call to another service
    };
    await repeat(() => database.transaction(order), 0);
  },

  async graphileWorker() {
    const work = async (_, helpers) => {
      await helpers.query("SELECT pg_sleep(0.3)");
      events.emit("done");
    };
    const runner = await require("graphile-worker").run({ connectionString, concurrency: 2, taskList: { work } });
    await repeat(() => Promise.all([expect("done"), runner.addJob("work")]), 0);
  },
};
clients[process.argv[2]]();
