#!/bin/sh
# Makes a thumbnail of the image in the request's path. The large one needs about 140 MiB.
convert -limit thread 1 "./$(basename "${Http_Path:?}")" -thumbnail 160x120 null: && echo 'done'
