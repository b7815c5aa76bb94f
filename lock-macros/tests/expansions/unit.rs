impl Service {
    async fn report() {
        let __lock_name = ::lock_runtime::__private::concat!(
            ::lock_runtime::__private::module_path!(), "::", "report"
        );
        {
            use ::lock_runtime::__private::arguments as __lock_arguments;
            let () = __lock_arguments::key;
            let () = __lock_arguments::ttl;
            let () = __lock_arguments::on_busy;
        }
        let __lock_keys = [::lock_runtime::__private::IntoKey::into_key("report")];
        let __lock_request = ::lock_runtime::__private::request(__lock_name, __lock_keys)
            .ttl(::lock_runtime::__private::Duration::from_millis(3600000u64))
            .without_on_cancel(false);
        let mut __lock_guard = ::lock_runtime::__private::Guard::new(__lock_request);
        if let ::lock_runtime::__private::Err(__lock_error) = __lock_guard
            .acquire()
            .await
        {
            return <() as ::lock_runtime::fallback::Skipped>::skip(
                __lock_error,
                __lock_name,
                false,
                false,
            );
        }
        let __lock_outcome = ::lock_runtime::__private::KeptUntilReleased({
            let __lock_body = ::lock_runtime::__private::pin!(
                async move { if let ::lock_runtime::__private::Some(__lock_value) =
                ::lock_runtime::__private::None:: < () > { return __lock_value; } {
                write(). await } }
            );
            __lock_guard.run(__lock_body).await
        });
        __lock_guard.finish(__lock_outcome.0.is_ok()).await;
        return match __lock_outcome.0 {
            ::lock_runtime::__private::Ok(__lock_value) => __lock_value,
            ::lock_runtime::__private::Err(__lock_error) => {
                <() as ::lock_runtime::fallback::FromOutage>::from_outage(
                    __lock_error,
                    __lock_name,
                    false,
                    false,
                )
            }
        };
    }
}
