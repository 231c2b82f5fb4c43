#include "subject.h"

#include <arpa/inet.h>
#include <linux/filter.h>
#include <stdarg.h>
#include <sys/prctl.h>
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

void *exec_forever(void *unused) {
	must(execl("/proc/self/exe", "subject", "exec", NULL) == 0);
	return unused;
}

void forbid(int call, unsigned action) {
	struct sock_filter filter[] = {
		BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1),
		BPF_STMT(BPF_RET | BPF_K, action),
		BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
	};
	must(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0);
	must(prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &(struct sock_fprog){4, filter}) == 0);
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
	if (strcmp(arguments[1], "waiters") == 0) {
		waiters_main();
	}
	if (strcmp(arguments[1], "counter") == 0) {
		counter_main(arguments + 2);
		return 0;
	}
	if (strcmp(arguments[1], "exec") == 0) {
		start_thread(exec_forever, NULL);
		pause();
	}
	if (strcmp(arguments[1], "forbid") == 0 || strcmp(arguments[1], "kill-at") == 0) { // NUMBER PROGRAM
		forbid(atoi(arguments[2]), *arguments[1] == 'k' ? SECCOMP_RET_KILL_PROCESS : SECCOMP_RET_ERRNO | EPERM);
		must(execv(arguments[3], arguments + 3) == 0);
	}
	return strcmp(arguments[1], "exit") != 0;
}
