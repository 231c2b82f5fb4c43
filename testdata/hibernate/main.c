#include "subject.h"

#include <arpa/inet.h>
#include <stdarg.h>
#include <sys/socket.h>

void fail(const char *format, ...) {
	char text[300];
	va_list arguments;
	va_start(arguments, format);
	vsnprintf(text, sizeof text, format, arguments);
	dprintf(2, "FAILED in process %d: %s\n", getpid(), text);
	_exit(1);
}

void start_thread(void *(*run)(void *), void *argument) {
	pthread_t thread;
	must(pthread_create(&thread, NULL, run, argument) == 0);
}

int listen_at(const char *address) {
	const char *port = strrchr(address, ':');
	char *host = strndup(address, port - address);
	struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_port = htons(atoi(port + 1))};
	struct sockaddr_in6 v6 = {.sin6_family = AF_INET6, .sin6_port = v4.sin_port};
	int is_v6 = inet_pton(AF_INET6, host, &v6.sin6_addr), on = 1;
	must(is_v6 || inet_pton(AF_INET, host, &v4.sin_addr));
	int listener = socket(is_v6 ? AF_INET6 : AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
	must(setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0);
	must((is_v6 ? bind(listener, (void *)&v6, sizeof v6) : bind(listener, (void *)&v4, sizeof v4)) == 0);
	must(listen(listener, 64) == 0);
	free(host);
	return listener;
}

void serve(int listener, void (*respond)(const char *path, FILE *body)) {
	for (;;) {
		int client = TEMP_FAILURE_RETRY(accept4(listener, NULL, NULL, SOCK_CLOEXEC));
		must(client >= 0);
		char request[4096] = "", path[256], *text;
		size_t size = 0;
		for (ssize_t n = 1; n > 0 && !strstr(request, "\r\n\r\n"); size += n) {
			n = TEMP_FAILURE_RETRY(read(client, request + size, sizeof request - 1 - size));
		}
		if (sscanf(request, "%*s %255s", path) == 1) {
			FILE *body = open_memstream(&text, &size);
			respond(path, body);
			fclose(body);
			dprintf(client, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %zu\r\n\r\n%s", size, text);
			free(text);
		}
		close(client);
	}
}

int main(int count, char **arguments) {
	signal(SIGPIPE, SIG_IGN);
	must(count > 1);
	if (strcmp(arguments[1], "memory") == 0) {
		memory_main();
	}
	return strcmp(arguments[1], "exit") != 0;
}
