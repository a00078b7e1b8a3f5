apiVersion: v2
name: quorate
description: A replicated store for Redis clients that loses no acknowledged write
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.28.0-0"
keywords: [redis, valkey, raft, database]
