// A library for LD_PRELOAD that gives lookups of `localhost` the fault in LOOKUP_FAULT. Real name servers would need
// root, for their port and for /etc/resolv.conf.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *next = dlsym(RTLD_NEXT, "getaddrinfo");
    const char *fault = getenv("LOOKUP_FAULT");
    if (fault && host && strcmp(host, "localhost") == 0) {
        if (strcmp(fault, "all-servers-dead") == 0) {
            return EAI_AGAIN;
        }
        if (strcmp(fault, "unknown-name") == 0) {
            return EAI_NONAME;
        }
        // glibc waits this long for a dead first server.
        sleep(5);
    }
    return next(host, service, hints, found);
}
