# Stands in for the programs of HDFS: each says what it was told, and what it finds on its volume.
set -eu

serve() {
    echo "$MEMBER $*"
    touch ready
    exec sleep infinity
}

case $1 in
format | bootstrap)
    echo "$1 of $MEMBER" >data/VERSION
    echo "$MEMBER $*"
    ;;
zkfc-format) echo "$MEMBER $1" ;;
namenode)
    version=$(cat data/VERSION)
    serve "$1 $(cat site.conf) finds $version"
    ;;
journalnode | zkfc | datanode) serve "$@" ;;
esac
