%% Replaces the port mapper daemon: a server binds its host port, and is dialed at its service port.
-module(kelson_epmd).
-export([start_link/0, register_node/2, register_node/3, listen_port_please/2,
         port_please/2, port_please/3, address_please/3, names/1]).

start_link() -> ignore.

register_node(_Name, _Port) -> {ok, -1}.
register_node(Name, Port, _Driver) -> register_node(Name, Port).

listen_port_please(Name, _Host) when Name =:= rabbit; Name =:= "rabbit" ->
    {ok, list_to_integer(os:getenv("PORT_CLUSTER"))};
listen_port_please(_Name, _Host) ->
    {ok, 0}.

port_please(Name, Host) when Name =:= rabbit; Name =:= "rabbit" ->
    lists:prefix("rabbitmqcli", atom_to_list(node())) andalso connect_others(Host),
    {port, 25672, 6};
port_please(_Name, _Host) ->
    noport.
port_please(Name, Host, _Timeout) -> port_please(Name, Host).

address_please(_Name, Host, Family) -> inet:getaddr(Host, Family).

names(_Host) -> {ok, []}.

%% Every server sends its part of a listing to the CLI, but none can dial it.
connect_others(Address) ->
    "rabbit@" ++ Own = Node = os:getenv("RABBITMQ_NODENAME"),
    inet:getaddr(Own, inet) =:= {ok, Address} andalso
        erpc:multicall(kelson_member:servers() -- [list_to_atom(Node)], erlang, node, [], 4000).
