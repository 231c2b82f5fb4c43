// Takes the name of an SDK, a function's URL and a key. It prints the function's answer, or the status of a refusal.
const [sdk, url, key] = process.argv.slice(2);

const calls = {
  async openai() {
    const { OpenAI } = await import('openai');
    const client = new OpenAI({ baseURL: `${url}/v1`, apiKey: key });
    const { choices } = await client.chat.completions.create({ model: 'chat', messages: [{ role: 'user', content: 'hello' }] });
    return choices[0].message.content;
  },
  async mcp() {
    const { Client } = await import('@modelcontextprotocol/sdk/client/index.js');
    const { StreamableHTTPClientTransport } = await import('@modelcontextprotocol/sdk/client/streamableHttp.js');
    const client = new Client({ name: 'test', version: '1' });
    const transport = new StreamableHTTPClientTransport(new URL(url), { requestInit: { headers: { 'X-Api-Key': key } } });
    await client.connect(transport);
    const { content } = await client.callTool({ name: 'work' });
    await transport.terminateSession();
    await client.close();
    return content[0].text;
  },
};

process.stdout.write(await calls[sdk]().catch((error) => String(error.status ?? error.code ?? error)));
