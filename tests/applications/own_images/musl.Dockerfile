# Two images without glibc. The target "empty" has one static program, and a user without a name.
# The target "busybox" resembles Alpine, and has a shell-form CMD.
FROM debian:bookworm-slim AS build
RUN apt-get update && apt-get install -y --no-install-recommends busybox-static musl-tools
COPY server.c /
RUN mkdir -p /tree/bin /tree/lib && cp /bin/busybox /tree/bin/ && chroot /tree /bin/busybox --install -s /bin \
 && cp /lib/ld-musl-* /tree/lib/ && ln -s /lib/ld-musl-* /tree/lib/libc.so \
 && musl-gcc -o /tree/bin/server server.c && musl-gcc -static -o /server server.c

FROM scratch AS empty
COPY --from=build /server /
USER 65532:65532
ENTRYPOINT ["/server"]

FROM scratch AS busybox
COPY --from=build /tree /
CMD server && echo "the server has exited"
