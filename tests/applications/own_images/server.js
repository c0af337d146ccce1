// Responds to /SECONDS after that time, and names its container.
require("http").createServer((request, response) => {
  response.setHeader("X-Server", require("os").hostname());
  request.resume().on("end", () => setTimeout(() => response.end(), 1000 * request.url.slice(1)));
}).listen(8000);
