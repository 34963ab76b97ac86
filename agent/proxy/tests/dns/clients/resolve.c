// Prints the first address of each argument, or "none".
#include <netdb.h>
#include <stdio.h>

int main(int count, char **names) {
    for (int at = 1; at < count; at++) {
        struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
        char text[64] = "none";
        int error = getaddrinfo(names[at], NULL, &hints, &found);
        if (error == 0) {
            getnameinfo(found->ai_addr, found->ai_addrlen, text, sizeof text, NULL, 0,
                        NI_NUMERICHOST);
            freeaddrinfo(found);
        }
        puts(error == 0 || error == EAI_NONAME ? text : gai_strerror(error));
    }
    return 0;
}
