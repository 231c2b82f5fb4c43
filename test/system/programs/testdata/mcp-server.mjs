// An MCP server for one session. Its tool returns how many calls were running when it started, including itself.
import { randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import { setTimeout } from 'node:timers/promises';
import { McpServer } from '@modelcontextprotocol/sdk/server/mcp.js';
import { StreamableHTTPServerTransport } from '@modelcontextprotocol/sdk/server/streamableHttp.js';

const server = new McpServer({ name: 'test', version: '1' });
let running = 0;
server.registerTool('work', {}, async () => {
  const text = String(++running);
  await setTimeout(100);
  running--;
  server.sendToolListChanged(); // goes to the client's GET stream
  return { content: [{ type: 'text', text }] };
});
const transport = new StreamableHTTPServerTransport({ sessionIdGenerator: randomUUID });
await server.connect(transport);
createServer((request, response) => transport.handleRequest(request, response)).listen(Number(process.env.PORT), '127.0.0.1');
