// Sends each WebSocket its header Authorization, which must be shorter than 126 bytes.
import { createHash } from 'node:crypto';
import { createServer } from 'node:http';

createServer((_, response) => response.end()).on('upgrade', ({ headers }, socket) => {
  const accept = createHash('sha1').update(`${headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest('base64');
  socket.write(`HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`);
  socket.end(`\x81${String.fromCharCode(headers.authorization.length)}${headers.authorization}`, 'latin1');
}).listen(Number(process.env.PORT), '127.0.0.1');
