// Sends five calls at once to mcp2026-server.mjs at the URL in the first argument, while it listens for changes.
import assert from 'node:assert/strict';
import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client';

const client = new Client({ name: 'test', version: '1' }, { versionNegotiation: { mode: { pin: '2026-07-28' } } });
const notified = new Promise(resolve => { client.setNotificationHandler('notifications/tools/list_changed', resolve); });
await client.connect(new StreamableHTTPClientTransport(new URL(process.argv[2])));
await client.listen({ toolsListChanged: true });

const work = async () => JSON.parse((await client.callTool({ name: 'work' })).content[0].text);
const results = await Promise.all(Array.from({ length: 5 }, work));
assert.deepEqual(results, Array(5).fill({ pid: results[0].pid, running: 1 }), 'calls must run in one process, one at a time');
await notified;
await client.close();
