apiVersion: v2
name: coreline
description: A cluster of Coreline, a broker that speaks the Kafka protocol
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.25.0-0"
