// A library for LD_PRELOAD that delays each lookup of `localhost` by LOOKUP_DELAY_S seconds, as a dead first name server
// does. A real one would need root, for its port and for /etc/resolv.conf.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *next = dlsym(RTLD_NEXT, "getaddrinfo");
    const char *delay = getenv("LOOKUP_DELAY_S");
    if (delay && host && strcmp(host, "localhost") == 0) {
        sleep(atoi(delay));
        host = "127.0.0.1";
    }
    return next(host, service, hints, found);
}
