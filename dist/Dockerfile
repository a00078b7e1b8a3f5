# From the top of the checkout: docker build -f dist/Dockerfile -t quorate:0.3.0 .
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked

FROM debian:bookworm-slim
# For the jobs of the chart.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl jq rclone && rm -r /var/lib/apt/lists
COPY --from=build /src/target/release/quorate /usr/local/bin/quorate
RUN install -d -o 1000 -g 1000 -m 700 /data
USER 1000:1000
VOLUME /data
EXPOSE 7101 7201 7301 7401
ENTRYPOINT ["quorate"]
CMD ["help"]
