const { appendFile } = require("node:fs/promises");
const { setTimeout: sleep } = require("node:timers/promises");
const express = require("express");
const cron = require("node-cron");
const { leadUntilShutdown, runJob } = require("leasewarden");

// Stands in for your database. Send the fencing token with each write.
const write = (file, token) => appendFile(file, `token ${token} process ${process.pid}\n`);

async function processOrders(leadership) {
  while (leadership.isValid()) {
    await write("orders.log", leadership.token);
    leadership.progress();
    await sleep(500);
  }
}

async function sendReport(leadership) {
  await write("reports.log", leadership.token);
}

const app = express();
app.get("/", (request, response) => response.send("each replica answers"));
const server = app.listen(process.env.PORT ?? 3000, "127.0.0.1", (error) => {
  if (error) throw error;
});

const shutdown = new AbortController();
leadUntilShutdown("orders", processOrders, { restart: true, watchdogMs: 60000, signal: shutdown.signal });
const reports = cron.schedule("*/5 * * * * *", () =>
  runJob("report", sendReport, { minHoldMs: 3000, signal: shutdown.signal }).catch(console.error),
);

// The process ends when the work and the open requests have finished.
for (const signal of ["SIGTERM", "SIGINT"]) {
  process.once(signal, () => {
    shutdown.abort();
    reports.stop();
    server.close();
    process.channel?.unref(); // the channel to its primary would keep a cluster's worker alive
  });
}
