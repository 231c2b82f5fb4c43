#!/bin/sh
# Encodes a video in about 100 MiB, on any number of processors. The arguments are options for the input.
ffmpeg -nostdin -v error -threads 1 "$@" -i video.mp4 -filter_threads 1 -threads 1 -c:v libx264 -preset veryfast -f null - && echo 'done'
