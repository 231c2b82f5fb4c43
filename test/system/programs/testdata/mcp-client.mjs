// Sends five calls at once to mcp-server.mjs at the URL in the first argument, while the session's event stream is open.
import assert from 'node:assert/strict';
import { Client } from '@modelcontextprotocol/sdk/client/index.js';
import { StreamableHTTPClientTransport } from '@modelcontextprotocol/sdk/client/streamableHttp.js';
import { ToolListChangedNotificationSchema } from '@modelcontextprotocol/sdk/types.js';

const client = new Client({ name: 'test', version: '1' });
let streamIsOpen = false;
client.setNotificationHandler(ToolListChangedNotificationSchema, () => { streamIsOpen = true; });
const transport = new StreamableHTTPClientTransport(new URL(process.argv[2]));
await client.connect(transport);

/** @returns {Promise<string>} */
const work = async () => (await client.callTool({ name: 'work' })).content[0].text;
while (!streamIsOpen) await work();
assert.deepEqual(await Promise.all(Array.from({ length: 5 }, work)), Array(5).fill('1'), 'calls must run one at a time');
await transport.terminateSession();
await client.close();
