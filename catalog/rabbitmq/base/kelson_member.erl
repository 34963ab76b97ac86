%% Boots a server as a member of its Stateful, and answers the agent's checks.
%% It is also the peer discovery backend, which RabbitMQ consults only without data.
-module(kelson_member).
-export([boot/0, servers/0]).
-export([list_nodes/0, retry_strategy/0, supports_registration/0, lock/1, unlock/1]).

-define(MARKER, "data/member").
-define(COPYING, "data/copying").

boot() ->
    spawn(fun listen/0),
    filelib:is_file(?MARKER) orelse prepare_join(),
    lists:foreach(fun register_queues/1, filelib:wildcard("data/rabbitmq/*/quorum/*/names.dets")),
    ok = rabbit:boot(),
    ok = file:write_file(?MARKER, "", [sync]),
    %% The node handles SIGTERM only after this function has returned.
    spawn(fun() ->
        retry("apply the password", fun apply_password/0),
        filelib:is_file(?COPYING) andalso retry("copy the quorum queues", fun copy_queues/0),
        persistent_term:put({?MODULE, started}, true)
    end).

servers() ->
    Last = list_to_integer(os:getenv("REPLICAS")) - 1,
    [list_to_atom(lists:concat(["rabbit@server-", N, ".", os:getenv("DOMAIN")])) || N <- lists:seq(0, Last)].

retry(Goal, Step) -> retry(Goal, Step, undefined).

retry(Goal, Step, Previous) ->
    try Step()
    catch _:Reason ->
        Reason =:= Previous orelse io:format("waiting to ~s: ~0P~n", [Goal, Reason, 20]),
        timer:sleep(1000),
        retry(Goal, Step, Reason)
    end.

%% Raft must forget a member that has lost its log before that name returns.
prepare_join() ->
    Self = list_to_atom(os:getenv("RABBITMQ_NODENAME")),
    Helper = list_to_atom("join-" ++ atom_to_list(Self)),
    {ok, _} = net_kernel:start(Helper, #{name_domain => longnames, dist_listen => false}),
    Seed = retry("join", fun() ->
        IsRunning = fun(Node) -> rpc:call(Node, rabbit, is_running, [], 10000) =:= true end,
        case lists:search(IsRunning, servers() -- [Self]) of
            {value, Node} -> forget(Self, Node), Node;
            false -> throw(no_running_server)
        end
    end),
    ok = net_kernel:stop(),
    ok = file:write_file(?COPYING, "", [sync]),
    _ = file:del_dir_r(os:getenv("RABBITMQ_MNESIA_BASE")),
    persistent_term:put({?MODULE, seed}, Seed).

forget(Self, Seed) ->
    Call = fun(Module, Function, Arguments) -> erpc:call(Seed, Module, Function, Arguments, 600000) end,
    case lists:member(Self, Call(rabbit_nodes, list_members, [])) of
        true ->
            Results = Call(rabbit_quorum_queue, shrink_all, [Self]),
            [] = [Failure || {_, {error, _, Reason}} = Failure <- Results, Reason =/= last_node],
            Call(rabbit_stream_queue, delete_all_replicas, [Self]),
            Call(rabbit_stream_coordinator, forget_node, [Self]),
            ok = Call(rabbit_db_cluster, forget_member, [Self, false]);
        false ->
            ok
    end.

apply_password() ->
    Password = unicode:characters_to_binary(os:getenv("RABBITMQ_DEFAULT_PASS")),
    rabbit_auth_backend_internal:exists(<<"admin">>) andalso
        (ok = rabbit_auth_backend_internal:change_password(<<"admin">>, Password, <<"kelson">>)).

copy_queues() ->
    [] = [Failure || {_, {error, _, _}} = Failure <- rabbit_quorum_queue:grow(node(), <<".*">>, <<".*">>, all)],
    [] = [amqqueue:get_name(Queue) || Queue <- rabbit_quorum_queue:list_with_local_promotable()],
    ok = file:delete(?COPYING).

%% Ra saves its index of queues lazily. After a crash, it would discard the log of a queue that
%% was declared just before, with its confirmed messages.
register_queues(Index) ->
    {ok, Table} = dets:open_file(?MODULE, [{file, Index}]),
    [dets:insert_new(Table, {Name, Uid})
     || File <- filelib:wildcard(filename:dirname(Index) ++ "/*/config"),
        {ok, [#{id := {Name, _}, uid := Uid}]} <- [file:consult(File)]],
    ok = dets:close(Table).

%% Peer discovery

list_nodes() -> {ok, {persistent_term:get({?MODULE, seed}, [node()]), disc}}.
retry_strategy() -> unlimited.
supports_registration() -> false.
lock(_Nodes) -> not_supported.
unlock(_Lock) -> ok.

%% Checks. The CLI starts a VM for each, and the management API needs a password.

listen() ->
    {ok, Address} = inet:parse_address(os:getenv("HOST")),
    Options = [{ip, Address}, {reuseaddr, true}, {active, false}, binary],
    {ok, Listener} = gen_tcp:listen(list_to_integer(os:getenv("PORT_STATUS")), Options),
    accept(Listener).

accept(Listener) ->
    {ok, Socket} = gen_tcp:accept(Listener),
    spawn(fun() ->
        Status = case catch passes(gen_tcp:recv(Socket, 0, 5000)) of
            true -> "200 OK";
            _ -> "503 Service Unavailable"
        end,
        gen_tcp:send(Socket, ["HTTP/1.1 ", Status, "\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"]),
        gen_tcp:close(Socket)
    end),
    accept(Listener).

passes({ok, <<"GET /live ", _/binary>>}) ->
    true;
passes({ok, <<"GET /ready ", _/binary>>}) ->
    Missing = servers() -- [node() | nodes()],
    persistent_term:get({?MODULE, started}, false)
        andalso 2 * length(Missing) < length(servers())
        andalso rabbit:is_serving().
