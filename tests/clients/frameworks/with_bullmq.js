// Sends numbers as jobs, or prints those that arrive.
const { queue, work } = require("./recipe");

if (process.argv[2] === "work") {
  work(async (job) => console.log(String(job.data)));
  // This lists the server's clients.
  queue.getWorkers();
} else {
  let number = 1;
  setInterval(() => queue.add("show", number++).catch(() => {}), 50);
}
