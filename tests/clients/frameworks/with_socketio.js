// Two servers: one sends numbers to a room, and the other prints what its client in that room gets.
const { createServer } = require("http");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");
const { adapter } = require("./recipe");

const http = createServer();
const server = new Server(http, { adapter });
if (process.argv[2] === "work") {
  server.on("connection", (socket) => socket.join("room"));
  http.listen(0, "127.0.0.1", () => {
    io(`http://127.0.0.1:${http.address().port}`).on("show", (number) => console.log(String(number)));
  });
} else {
  let number = 0;
  setInterval(() => server.to("room").emit("show", number++), 50);
}
