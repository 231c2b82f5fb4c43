// MCP and Socket.IO, with their sessions in memory. Both tell the ID of the process.
import { randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import { McpServer } from '@modelcontextprotocol/sdk/server/mcp.js';
import { StreamableHTTPServerTransport } from '@modelcontextprotocol/sdk/server/streamableHttp.js';
import { Server } from 'socket.io';

const text = String(process.pid);
const sessions = new Map();

async function openSession() {
  const server = new McpServer({ name: 'test', version: '1' });
  server.registerTool('where', {}, () => ({ content: [{ type: 'text', text }] }));
  const transport = new StreamableHTTPServerTransport({ sessionIdGenerator: randomUUID, onsessioninitialized: id => sessions.set(id, transport) });
  await server.connect(transport);
  return transport;
}

const http = createServer(async (request, response) => {
  if (request.url !== '/mcp') {
    response.setHeader('Content-Type', 'text/html').end('<script src="/socket.io/socket.io.js"></script>');
    return;
  }
  const id = request.headers['mcp-session-id'];
  const transport = id ? sessions.get(id) : await openSession();
  if (transport) await transport.handleRequest(request, response);
  else response.writeHead(404).end();
});
new Server(http).on('connection', socket => socket.on('where', reply => reply(text)));
http.listen(Number(process.env.PORT), '127.0.0.1');
