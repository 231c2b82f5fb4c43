// An MCP server of revision 2026-07-28. Its tool returns the ID of the process, and how many calls were running when it started.
import { createServer } from 'node:http';
import { setTimeout } from 'node:timers/promises';
import { toNodeHandler } from '@modelcontextprotocol/node';
import { createMcpHandler, McpServer } from '@modelcontextprotocol/server';

let running = 0;
const handler = createMcpHandler(() => {
  const server = new McpServer({ name: 'test', version: '1' });
  server.registerTool('work', {}, async () => {
    const text = JSON.stringify({ pid: process.pid, running: ++running });
    await setTimeout(100);
    running--;
    handler.notify.toolsChanged();
    return { content: [{ type: 'text', text }] };
  });
  return server;
});
createServer(toNodeHandler(handler)).listen(Number(process.env.PORT), '127.0.0.1');
